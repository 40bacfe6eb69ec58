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
}

}  // namespace api::at_1_3_0
