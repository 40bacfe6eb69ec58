// Keeps the order in which event loops have begun their operations on a key.
//
// The first steps run in a pool, where they could pass each other. Then waiters would reach the
// local queue in another order, and an acquire could fail at a lock whose release was begun before.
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

/// An operation's place in that order, until it has ended, waits, or goes on at another server. As
/// many acquires may start together as a key has room for holders. Thread safe.
///
/// A try is an acquire without time left. It takes no place in a queue, so each would keep the next
/// waiting for a round trip. Therefore the tries behind a try start together, in any order.
class StartTicket {
 public:
  /// Takes a place at those of `keys` that have their home at `first`. The others are left out, so
  /// that nobody waits for a server which it does not need.
  ///
  /// If an acquire must wait, its `wake` is called later in any thread, and must not block. A
  /// release has no `wake`, and starts at once. Its place only holds back later acquires.
  StartTicket(std::span<const SharedSpec> keys, const Server& first,
              std::function<void()> wake = {}, std::optional<Clock::time_point> deadline = {});
  ~StartTicket();
  StartTicket(const StartTicket&) = delete;
  StartTicket& operator=(const StartTicket&) = delete;

  [[nodiscard]] bool may_start() const noexcept { return !wake_ || closed_gates_.load() == 0; }

 private:
  struct Gate;
  struct Gates;
  struct Place {
    StartTicket* ticket = nullptr;
    std::size_t hash = 0;  // of the lock
    std::optional<std::list<Place*>::iterator> in_queue = {};
  };

  [[nodiscard]] bool is_try() const noexcept { return deadline_ && Clock::now() >= *deadline_; }
  void leave_all(Gates& gates) noexcept;

  const unsigned generation_ = process_generation();
  const std::function<void()> wake_;
  const std::optional<Clock::time_point> deadline_;
  const Capacity capacity_;
  SmallArray<Place> places_;
  std::size_t taken_ = 0;
  std::atomic<std::size_t> closed_gates_{0};
};

}  // namespace memcachedlock::detail
