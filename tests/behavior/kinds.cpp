// The kinds of lock.
#include "catalog.hpp"

namespace behavior {

const std::vector<Kind>& kinds() {
  using enum Deployment;
  using enum mcl::LockType;
  const mcl::LockOptions fail_open = mcl::ZLockOptions().lock_options();
  static const std::vector<Kind> all{
      {"lock"},
      {"rlock", one_server, rlock},
      {"zlock", one_server, zlock, fail_open},
      {"renewed", one_server, lock, {.renew = true}},
      {"reader", one_server, lock, {.mode = mcl::Mode::shared}},
      {"semaphore", one_server, lock, {.slots = 2}},
      {"sharded", three_servers},
      {"sharded_zlock", three_servers, zlock, fail_open},
      {"majority", three_servers, lock, {.majority = true}},
      {"majority_renewed", three_servers, lock, {.renew = true, .majority = true}},
      {"majority_reader", three_servers, lock, {.mode = mcl::Mode::shared, .majority = true}},
      {"binary", one_server, lock, {}, {.protocol = mcl::Protocol::binary}},
      {"polling", one_server, lock, {}, {.notify = false}},
      {"best_effort", one_server, lock, {}, {.best_effort = true}},
      {"proxy", proxy, lock, {}, {.best_effort = true}},
      {"proxy_zlock", proxy, zlock, fail_open, {.best_effort = true}},
  };
  return all;
}

}  // namespace behavior
