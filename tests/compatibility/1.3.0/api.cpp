// The public names that version 1.3.0 has added: see api.hpp. This file is never edited to fit a
// change of the library.
#include "../api.hpp"

namespace api::at_1_3_0 {

void declarations() {
  FIELDS(ZLockOptions, FIELD(milliseconds, timeout), FIELD(milliseconds, interval),
         FIELD(bool, renew), FIELD(string, scope), FIELD(OwnerId, owner),
         FIELD(OnUnavailable, on_unavailable), FIELD(RestartGuard, restart_guard),
         FIELD(bool, fair), FIELD(milliseconds, max_wait), FIELD(milliseconds, max_hold),
         FIELD(int, max_attempts), FIELD(Transaction, transaction),
         FIELD(milliseconds, reservation),
         FIELD(std::function<void(DeferredRelease)>, until_transaction_ends),
         FIELD(milliseconds, first_lease));
  MEMBER(Lease, waive_at_least, (), const noexcept->void);
  MEMBER(Observer, on_warning, (WarningKind, string_view), ->void);
  OVERLOAD(to_string, (WarningKind), noexcept->string_view);
  ENUMERATORS(WarningKind, lost_lease, unlocked_run, failing_worker, outage, not_held, self_wait,
              restart_guard, ignored_option, nested_wait, long_lease, wrong_result, early_end,
              deadlock);
}

/// Constructors, operators, templates and default arguments.
void calls(const stop_token& stop) {
  use(WarningObserver(nullptr), WarningObserver(nullptr, [](WarningKind, string_view) {}));
  const LockedFunction<int(int)> wrapped = with_lock(key_of, edit);
  use(wrapped(1), wrapped.with_deadline(system_clock::now()).with_stop(stop).try_call(1));
}

}  // namespace api::at_1_3_0
