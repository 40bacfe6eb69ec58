// The public names that version 1.5.0 has added: see api.hpp. This file is never edited to fit a
// change of the library.
#include "../api.hpp"

namespace api::at_1_5_0 {

void declarations() {
  ENUMERATORS(WarningKind, lost_lease, unlocked_run, failing_worker, outage, not_held, self_wait,
              restart_guard, ignored_option, nested_wait, long_lease, wrong_result, early_end,
              deadlock, slow_holder, conflict_under_lock, no_retry, overloaded, long_queue,
              locks_back);
  ENUMERATORS(GiveUp, none, timed_out, cancelled, unavailable, lost, entered, refused, overloaded);
  static_assert(std::is_base_of_v<TimedOut, Overloaded>);
  static_assert(std::is_same_v<decltype(LockOptions::max_pending), int>);
  static_assert(std::is_same_v<decltype(ZLockOptions::max_pending), int>);
}

}  // namespace api::at_1_5_0
