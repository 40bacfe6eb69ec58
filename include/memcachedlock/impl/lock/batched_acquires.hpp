// Lets the keys of a set share their first requests (PROTOCOL.md, "Rules of sets").
#pragma once

#include <cstddef>
#include <variant>

#include "../acquire/single_acquire.hpp"
#include "../base/parallel.hpp"
#include "../base/small_array.hpp"
#include "../majority/majority_acquire.hpp"
#include "lock_hold.hpp"

namespace memcachedlock::detail {

/// Owns the KeyAcquire of each key of a set, and sends their first requests in batches. A batch can
/// obtain a key before an earlier one, so the caller must call end_from() for all later keys before
/// it waits for a key. Keys are identified by their index in the lock order.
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
  /// Returns when begin() last started acquires.
  [[nodiscard]] Clock::time_point started_at() const noexcept { return started_at_; }

  /// Starts the acquire of this key unless it is in progress, together with those of the later keys
  /// that may share its requests. Returns whether prefetch() must run before its first step.
  [[nodiscard]] bool begin(std::size_t index);
  /// Sends the next batch if it is for `current_server`. Returns the server of the batch after
  /// that, or null if the acquire of this key can take its first step.
  [[nodiscard]] Server* prefetch(std::size_t index, Server& current_server);

  void end(std::size_t index) noexcept;
  /// Ends the acquires of the keys from `index` on, and releases any of these keys that a batch has
  /// obtained, starting at `first_server`. An asynchronous acquire releases them in the background.
  void end_from(std::size_t index, Server& first_server) noexcept;
  /// Releases the keys from `index` on that a batch has obtained from `target_server`. Returns
  /// another server that still has such keys, or null.
  Server* release_prefetched(std::size_t index, Server& target_server) noexcept;

 private:
  /// The empty state of KeyState::storage. With std::monostate instead, g++ would zero-fill the
  /// 2 KB variant for every key.
  struct NoAcquire {
    NoAcquire() noexcept {}  // NOLINT(*-use-equals-default)
  };
  struct KeyState {
    std::variant<NoAcquire, SingleAcquire, MajorityAcquire> storage;
    KeyAcquire* acquire = nullptr;  ///< points into `storage`; null unless in progress
    bool is_skipped = false;
  };

  void begin_one(std::size_t index);

  const LockKeys& keys_;
  const OwnerId& owner_;
  WaitContext& wait_;
  SmallArray<KeyState> states_;
  Clock::time_point started_at_{};
  GroupedBy<Server, Contender*> batches_;
};

}  // namespace memcachedlock::detail
