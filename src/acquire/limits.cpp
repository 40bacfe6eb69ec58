#include "limits.hpp"

#include <fmt/format.h>

#include "memcachedlock/detail/wait_limit.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

std::optional<std::chrono::nanoseconds> longest_wait(const LockSpec& spec) {
  return spec.options.max_wait.count() > 0 ? wait_limit(spec.options.max_wait) : std::nullopt;
}

void refuse_to_wait(const LockAt& lock) {
  throw WouldDeadlock(
      fmt::format("\"{}\" at {} is held by another, and a callback can't wait for it, "
                  "as others wait for its thread; use try_lock()",
                  lock->key.text(), lock.server().name()),
      lock->key.text(), lock.server().name());
}

void raise_timed_out(const LockAt& lock) {
  RestartTracker& epochs = lock.server().restart_tracker();
  const bool is_guarded =
      epochs.knows_any() &&
      !epochs.decide(lock->options.restart_guard, lock->options.timeout, Clock::now(), {}).open;
  throw TimedOut(
      fmt::format("\"{}\" at {} was not free within {} ms{}", lock->key.text(),
                  lock.server().name(), lock->options.max_wait.count(),
                  is_guarded
                      ? ": the server has lost its memory, and leases from before must end first"
                      : "; wait longer, or find the holder"),
      lock->key.text(), lock.server().name());
}

void raise_cancelled(const LockAt& lock) {
  const std::string& key = lock->key.text();
  throw Cancelled(fmt::format("waiting for \"{}\" was cancelled", key), key, lock.server().name());
}

}  // namespace memcachedlock::detail
