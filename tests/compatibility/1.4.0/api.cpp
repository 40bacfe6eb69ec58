// The public names that version 1.4.0 has added: see api.hpp. This file is never edited to fit a
// change of the library.
#include "../api.hpp"

namespace api::at_1_4_0 {

void declarations() {
  ENUMERATORS(WarningKind, lost_lease, unlocked_run, failing_worker, outage, not_held, self_wait,
              restart_guard, ignored_option, nested_wait, long_lease, wrong_result, early_end,
              deadlock, slow_holder, conflict_under_lock, no_retry);
}

}  // namespace api::at_1_4_0
