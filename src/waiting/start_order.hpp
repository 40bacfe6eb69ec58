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
#include "lock_spec.hpp"

namespace memcachedlock::detail {

/// An operation's place in that order, until it has ended, waits, or goes on at another server. As
/// many acquires may start together as a key has room for holders. Tries take no place in a
/// queue, so each would keep the next one waiting for a round trip. Therefore the tries behind a
/// try start together when it ends. Thread safe.
class StartTicket {
 public:
  /// Takes a place at those of `keys` that have their home at `first`. The others are left out, so
  /// that nobody waits for a server which it does not need.
  ///
  /// If an acquire must wait, its `wake` is called later in any thread, and must not block. A
  /// release has no `wake`, and starts at once. Its place only holds back later acquires.
  StartTicket(std::span<const SharedSpec> keys, const Server& first,
              std::function<void()> wake = {}, bool is_try = false);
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

  void leave_all(Gates& gates) noexcept MCL_NO_ANALYSIS;

  const unsigned generation_ = process_generation();
  const std::function<void()> wake_;
  const bool is_try_;
  const Capacity capacity_;
  SmallArray<Place> places_;
  std::size_t taken_ = 0;
  std::atomic<std::size_t> closed_gates_{0};
};

}  // namespace memcachedlock::detail
