// The public names that version 1.1.0 has added: see api.hpp. This file is never edited to fit a
// change of the library.
#include "../api.hpp"

namespace api::at_1_1_0 {

void declarations() {
  FUNCTION(options_from_environment, (), ->ClientOptions);
  FUNCTION(set_default_client, (const optional<MemcachedClient>&), ->void);

  using Ends = std::map<string, sys_seconds>;
  FIELDS(Diagnosis, FIELD(string, trouble), FIELD(string, version),
         FIELD(nanoseconds, round_trip_p50), FIELD(nanoseconds, round_trip_p99),
         FIELD(seconds, uptime), FIELD(seconds, clock_offset), FIELD(bool, used),
         FIELD(optional<milliseconds>, epoch_age), FIELD(bool, tells_settings),
         FIELD(bool, compare_and_swap), FIELD(bool, evicts), FIELD(uint64_t, evictions),
         FIELD(uint64_t, out_of_memory), FIELD(uint64_t, memory), FIELD(uint64_t, memory_used),
         FIELD(uint64_t, items), FIELD(uint64_t, connections), FIELD(uint64_t, most_connections),
         FIELD(bool, login), FIELD(string, list), FIELD(string, differs),
         FIELD(optional<bool>, notified), FIELD(optional<sys_seconds>, certificate_end),
         FIELD(optional<sys_seconds>, client_certificate_end), FIELD(uint64_t, flushes),
         FIELD(optional<seconds>, guard_age), FIELD(milliseconds, longest_lease),
         FIELD(Ends, authority_ends));
  FIELDS(WorkerStatus, FIELD(WorkerState, state), FIELD(string, last_error),
         FIELD(uint64_t, failures), FIELD(milliseconds, restart_guard_left));
  ENUMERATORS(OnUnavailable, fail, proceed, retry);
  ENUMERATORS(RestartGuard, known, strict, off, pause);
  static_assert(static_cast<int>(EventKind::warning) ==
                static_cast<int>(EventKind::stepped_down) + 1);
}

/// Constructors, operators, templates and default arguments.
void calls(const MemcachedClient& client) {
  use(with_lock("key", edit)(1), with_rlock(client, string("key"), edit)(1),
      with_zlock<Conflict>(vector<string>{"a", "b"}, edit)(1));
  some<SomeZLock>().run([](const Lease&) {});
  use(LockedWorker(client, "key", [](const Lease&) {}),
      LockedWorker(client, "key", [only_movable = std::unique_ptr<int>()](const stop_token&) {}));
}

}  // namespace api::at_1_1_0
