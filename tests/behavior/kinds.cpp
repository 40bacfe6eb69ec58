// The kinds of lock.
#include "catalog.hpp"

namespace behavior {

const std::vector<Kind>& kinds() {
  using enum Deployment;
  using enum mcl::LockType;
  const mcl::LockOptions fixed{.renew = false};
  const mcl::LockOptions fail_open = mcl::ZLockOptions().lock_options();
  static const std::vector<Kind> all{
      {"lock", one_server, lock, fixed},
      {"rlock", one_server, rlock, fixed},
      {"zlock", one_server, zlock, fail_open},
      {"renewed"},
      {"reader", one_server, lock, {.renew = false, .mode = mcl::Mode::shared}},
      {"semaphore", one_server, lock, {.renew = false, .slots = 2}},
      {"sharded", three_servers, lock, fixed},
      {"sharded_zlock", three_servers, zlock, fail_open},
      {"majority", three_servers, lock, {.renew = false, .majority = true}},
      {"majority_renewed", three_servers, lock, {.majority = true}},
      {"majority_reader",
       three_servers,
       lock,
       {.renew = false, .mode = mcl::Mode::shared, .majority = true}},
      {"binary", one_server, lock, fixed, {.protocol = mcl::Protocol::binary}},
      {"polling", one_server, lock, fixed, {.notify = false}},
      {"best_effort", one_server, lock, fixed, {.best_effort = true}},
      {"proxy", proxy, lock, fixed, {.best_effort = true}},
      {"proxy_zlock", proxy, zlock, fail_open, {.best_effort = true}},
  };
  return all;
}

}  // namespace behavior
