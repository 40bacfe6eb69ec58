#include "workload/pending_checker.hpp"

namespace workload {

void PendingChecker::note_asked(Attempt& attempt) {
  using namespace std::chrono_literals;
  calls_.push_back(&attempt);

  // The new call may overtake an earlier one that the library has not counted yet.
  for (Attempt* const call : calls_) {
    const bool may_be_beginning = sim::now() - call->asked < 1ms || !call->has_run_throughout();
    if (may_be_beginning && has_full_key(*call)) call->may_be_refused = true;
  }
}

bool PendingChecker::has_full_key(const Attempt& call) const {
  if (call.options.max_pending == 0) return false;
  return std::ranges::any_of(call.keys, [&](std::size_t key) {
    int places = 0;
    for (const Attempt* const other : calls_) {
      // The inner level of a member may keep the place of another member that has left.
      if (other != &call && other->has(key)) places += other->options.owner.is_named() ? 2 : 1;
    }
    return places >= call.options.max_pending;
  });
}

}  // namespace workload
