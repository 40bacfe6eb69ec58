// Makes asynchronous operations on a key start in the order in which event loops submitted them.
//
// The first steps run in a thread pool, where they could overtake each other. Waiters would then
// reach the local queue out of order, and an acquire could fail on a lock whose release was
// submitted earlier.
#pragma once

#include <atomic>
#include <functional>
#include <list>
#include <optional>
#include <span>

#include "../base/small_array.hpp"
#include "../platform/process.hpp"
#include "../spec/lock_spec.hpp"

namespace memcachedlock::detail {

/// An operation's place in the order in which operations on a key may start. The operation keeps
/// its ticket until it finishes, starts to wait, or moves to another server. As many acquires may
/// start concurrently as the key allows holders. Thread-safe.
///
/// An acquire whose deadline has already passed, such as a try_lock(), never starts to wait, so it
/// keeps its ticket for a full round trip. To keep N such acquires from taking N round trips, the
/// end of one starts all such acquires that are queued directly behind it, in any order.
class StartTicket {
 public:
  /// Queues the operation behind earlier operations on each of `keys` that is stored at
  /// `first_server`, the server that the operation contacts first. The other keys are skipped, so
  /// that no operation has to wait for a server that it does not need.
  ///
  /// If an acquire has to wait, `wake` is called when it may start. `wake` can run in any thread
  /// and must not block. A release passes no `wake` and starts immediately, so its ticket only
  /// holds back later acquires.
  StartTicket(std::span<const SharedSpec> keys, const Server& first_server,
              std::function<void()> wake = {}, std::optional<Clock::time_point> deadline = {});
  ~StartTicket();
  StartTicket(const StartTicket&) = delete;
  StartTicket& operator=(const StartTicket&) = delete;

  [[nodiscard]] bool may_start() const noexcept {
    return !wake_ || awaited_admission_count_.load() == 0;
  }

 private:
  struct KeyQueue;
  struct KeyQueues;
  struct KeyPosition {
    StartTicket* ticket = nullptr;
    std::size_t hash = 0;  // The key's LockSpec::lock_hash().
    std::optional<std::list<KeyPosition*>::iterator> queue_position = {};
  };

  [[nodiscard]] bool has_deadline_passed() const noexcept {
    return deadline_ && Clock::now() >= *deadline_;
  }
  void leave_all_key_queues(KeyQueues& key_queues) noexcept;

  const unsigned process_generation_ = process_generation();
  const std::function<void()> wake_;
  const std::optional<Clock::time_point> deadline_;
  const Capacity capacity_;
  SmallArray<KeyPosition> key_positions_;
  std::size_t joined_queue_count_ = 0;
  // The number of keys whose queues have not yet admitted this ticket.
  std::atomic<std::size_t> awaited_admission_count_{0};
};

}  // namespace memcachedlock::detail
