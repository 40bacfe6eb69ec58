// The kinds of lock.
#include "catalog.hpp"

namespace behavior {

const std::vector<Kind>& kinds() {
  using enum Deployment;
  using enum mcl::LockType;
  const mcl::LockOptions fixed{.renew = false};
  const mcl::LockOptions fail_open = mcl::ZLockOptions().lock_options();
  static const std::vector<Kind> all{
      {"lock", "", one_server, lock, fixed},
      {"rlock", "lock", one_server, rlock, fixed},
      {"zlock", "rlock", one_server, zlock, fail_open},
      {"renewed", "lock"},
      {"semaphore", "lock", one_server, lock, {.renew = false, .slots = 2}},
      {"reader", "semaphore", one_server, lock, {.renew = false, .mode = mcl::Mode::shared}},
      {"sharded", "lock", three_servers, lock, fixed},
      {"sharded_zlock", "sharded", three_servers, zlock, fail_open},
      {"majority", "", three_servers, lock, {.renew = false, .majority = true}},
      {"majority_renewed", "majority", three_servers, lock, {.majority = true}},
      {"majority_reader",
       "majority",
       three_servers,
       lock,
       {.renew = false, .mode = mcl::Mode::shared, .majority = true}},
      {"binary", "lock", one_server, lock, fixed, {.protocol = mcl::Protocol::binary}},
      {"polling", "lock", one_server, lock, fixed, {.notify = false}},
      {"evicting", "lock", evicting_server, lock, fixed},
      {"evicting_zlock", "zlock", evicting_server, zlock, fail_open},
      {"best_effort", "lock", one_server, lock, fixed, {.best_effort = true}},
      {"proxy", "best_effort", proxy, lock, fixed, {.best_effort = true}},
      {"proxy_zlock", "proxy", proxy, zlock, fail_open, {.best_effort = true}},
  };
  return all;
}

}  // namespace behavior
