// Keeps the order in which event loops have begun their operations on one key.
//
// The first steps run in a pool, where they could pass each other. Then waiters would reach the
// local queue in another order, and an acquire could fail at a lock whose release was begun before.
#pragma once

#include <atomic>
#include <functional>
#include <list>

#include "../platform/process.hpp"
#include "lock_spec.hpp"

namespace memcachedlock::detail {

/// An operation's place in that order, until it has ended or waits. As many acquires may start
/// together as the key has room for holders. Thread safe.
class StartTicket {
 public:
  /// For a release, which waits for nobody.
  explicit StartTicket(const LockSpec& spec) : StartTicket(spec, nullptr) {}
  /// For an acquire. If it must wait, `wake` is called later in any thread, and must not block.
  StartTicket(const LockSpec& spec, std::function<void()> wake);
  ~StartTicket();
  StartTicket(const StartTicket&) = delete;
  StartTicket& operator=(const StartTicket&) = delete;

  [[nodiscard]] bool may_start() const noexcept { return may_start_.load(); }

 private:
  struct Gate;
  struct Gates;

  const unsigned generation_ = process_generation();
  const std::size_t lock_hash_;
  const Capacity capacity_;
  const std::function<void()> wake_;
  std::atomic<bool> may_start_{false};
  std::list<StartTicket*>::iterator position_;  // while it waits
};

}  // namespace memcachedlock::detail
