// Lets the keys of a set share their first requests (PROTOCOL.md, "Rules of sets").
//
// A set takes a round trip per key while the server list is changing or a node behind a proxy is
// failing. It also does so if it reenters the keys of a named owner, joins the readers of very hot
// keys or finds all connections busy, or if it notices a restart whose guard is open or just
// opening.
#pragma once

#include <cstddef>
#include <optional>
#include <variant>
#include <vector>

#include "../acquire/single_acquire.hpp"
#include "../base/small_array.hpp"
#include "../majority/majority_acquire.hpp"
#include "../rules/batch_plan.hpp"
#include "lock_hold.hpp"

namespace memcachedlock::detail {

/// Owns the KeyAcquire of each key of a set. Later keys share the requests of the current key, up
/// to the first key that must wait. A batch can therefore obtain a key before an earlier one, so
/// the caller must call end_batch_after() before it waits. Keys are identified by their index in
/// the lock order.
class BatchedAcquires {
 public:
  /// Skips the keys that `hold` marks as `unprotected`. Keeps references to all three arguments.
  BatchedAcquires(const LockKeys& keys, const LockHold& hold, WaitContext& wait);

  /// Whether an enclosing fail-open acquire continued without this key.
  [[nodiscard]] bool is_skipped(std::size_t index) const { return states_[index].is_skipped; }
  /// Returns the acquire of this key, or null if none is in progress.
  [[nodiscard]] KeyAcquire* find(std::size_t index) const noexcept {
    return index < states_.size() ? states_[index].acquire : nullptr;
  }
  /// Returns when the current series of requests began. A server that has timed out since then is
  /// not contacted again (see FailFastScope).
  [[nodiscard]] Clock::time_point started_at() const noexcept { return started_at_; }

  /// Starts the acquire of this key unless it is in progress, together with those of the later keys
  /// that may share its requests. Returns whether prefetch() must run before its first step.
  /// REQUIRES: !is_skipped(index).
  [[nodiscard]] bool begin(std::size_t index);
  /// Sends batches until none is left or the current key must take its step. An asynchronous
  /// acquire may block only on `current_server`, so the result is the server of its next batch.
  /// Otherwise it is null. REQUIRES: begin() has started the acquire of this key.
  [[nodiscard]] Server* prefetch(std::size_t index, const Server& current_server);
  /// Ends the acquires of the keys after `index`, so that they get a new batch later. Unless the
  /// acquire is asynchronous, sends the requests that release their early entries, beginning at
  /// `first_server`.
  void end_batch_after(std::size_t index, Server& first_server) noexcept;

  void end(std::size_t index) noexcept;
  /// Ends all acquires in the same way, so that the set can start over.
  void reset(Server& first_server) noexcept;
  /// Releases the keys from `index` on that a batch has obtained from `target_server`. Returns
  /// another server that still has such keys, or null.
  Server* release_prefetched(std::size_t index, Server& target_server) noexcept;

 private:
  struct Request : UnsentRequest {
    SingleAcquire* acquire;
  };

  struct KeyState {
    // A defaulted constructor would zero-fill the 2 KB variant for every key.
    KeyState() noexcept {}  // NOLINT(*-use-equals-default)
    std::variant<std::monostate, SingleAcquire, MajorityAcquire> storage;
    KeyAcquire* acquire = nullptr;  ///< points into `storage`; null unless in progress
    bool is_skipped = false;
  };

  [[nodiscard]] bool must_acquire_alone(std::size_t index) const;
  [[nodiscard]] std::size_t take_window(std::size_t index) noexcept;
  void begin_one(std::size_t index);
  [[nodiscard]] std::vector<Request> unsent_requests(std::size_t index);
  [[nodiscard]] bool send(const std::vector<Request>& batch);
  void end_from(std::size_t index, Server& first_server) noexcept;

  const LockKeys& keys_;
  const OwnerId& owner_;
  WaitContext& wait_;
  SmallArray<KeyState> states_;
  // The maximum number of keys whose acquires begin together.
  std::size_t window_size_ = states_.size();
  bool has_waited_ = false;
  bool has_scheduled_polls_ = false;
  bool starts_new_series_ = true;
  Clock::time_point started_at_{};
  // The time that the caller was willing to wait at first. Unset for a single key or no limit.
  std::optional<Clock::duration> wait_timeout_;
};

}  // namespace memcachedlock::detail
