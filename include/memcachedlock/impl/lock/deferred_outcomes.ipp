#include "deferred_outcomes.hpp"

#include <algorithm>
#include <utility>

#include "../platform/thread_guards.hpp"
#include "../waiting/wait_warnings.hpp"

namespace memcachedlock::detail {

void DeferredOutcomes::backdate(KeyAcquire& acquire, const SharedSpec& spec,
                                Clock::time_point waiting_since) {
  const auto is_same_key = [&](const auto& outcome) { return outcome.lock.spec() == spec; };
  const auto earlier_outcome = std::ranges::find_if(outcomes_, is_same_key);
  if (earlier_outcome == outcomes_.end())
    return acquire.resume(waiting_since, /*is_contended=*/false);
  acquire.resume(earlier_outcome->started, earlier_outcome->is_contended);
  outcomes_.erase(earlier_outcome);
}

void DeferredOutcomes::report(EventKind kind) noexcept {
  const NoCancellation no_cancellation;
  const bool runs_unlocked = kind == EventKind::proceeded_unlocked;
  for (const auto& [lock, started, is_contended, error] : std::exchange(outcomes_, {})) {
    try {
      std::rethrow_exception(error);
    } catch (const Error& cause) {
      if (runs_unlocked) warn_of_unlocked_run(lock, cause);
      Event event = make_outcome_event(kind, started, is_contended);
      event.detail = cause.what();
      if (!runs_unlocked) event.give_up = GiveUp::unavailable;
      lock.notify(event);
    }
  }
}

}  // namespace memcachedlock::detail
