// Delays the events for keys that a fail-open call could not lock, until the call has had its turn
// (turns.hpp). The call may still lock those keys then, and must report only one outcome per key.
#pragma once

#include <vector>

#include "../acquire/key_acquire.hpp"

namespace memcachedlock::detail {

/// Collects the failed acquires of one call. Those that were neither retried nor reported by the
/// time of its destruction are reported as given up.
class DeferredOutcomes {
 public:
  explicit DeferredOutcomes(WaitContext& wait) noexcept : wait_(wait) {
    wait_.deferred = &outcomes_;
  }
  ~DeferredOutcomes() {
    wait_.deferred = nullptr;
    if (!outcomes_.empty()) report(EventKind::given_up);
  }
  DeferredOutcomes(const DeferredOutcomes&) = delete;
  DeferredOutcomes& operator=(const DeferredOutcomes&) = delete;

  /// Moves the start time of `acquire` back, so that the wait times that it reports to the observer
  /// include the time spent behind other calls during an outage, and any earlier attempt to acquire
  /// the same key.
  void backdate(KeyAcquire& acquire, const SharedSpec& spec, Clock::time_point waiting_since);
  void report_unlocked_run() noexcept {
    if (!outcomes_.empty()) report(EventKind::proceeded_unlocked);
  }

 private:
  void report(EventKind kind) noexcept;

  WaitContext& wait_;
  std::vector<DeferredOutcome> outcomes_;
};

}  // namespace memcachedlock::detail
