#include "acquire_errors.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <optional>
#include <string>

#include "../base/text.hpp"
#include "limits.hpp"
#include "memcachedlock/detail/messages/evictions.hpp"
#include "memcachedlock/detail/messages/tool_command.hpp"
#include "memcachedlock/detail/messages/wording.hpp"
#include "memcachedlock/error.hpp"
#include "self_wait.hpp"

namespace memcachedlock::detail {

namespace {

/// Returns a replica that is in its restart guard, unless enough other servers could grant the
/// majority lock now. A server that is known to be unresponsive or to evict cannot grant it.
std::optional<RoutedLock> find_blocking_replica(const LockSpec& spec) {
  std::optional<RoutedLock> guarded;
  std::size_t usable_servers = 0;
  for (std::size_t rank = 0; rank < max_replicas; ++rank) {
    const RoutedLock replica(spec.replica(rank, RestartGuard::strict));
    Server& server = replica.server();
    const bool is_failing =
        server.breaker().skips(CallerKind::spare) || server.clock_reader().has_evicted();
    const bool is_guarded = restart_guard_left(replica).count() > 0;
    if (is_guarded && !guarded) guarded = replica;
    if (!is_guarded && !is_failing) ++usable_servers;
  }
  return usable_servers < spec.quorum_size() ? guarded : std::nullopt;
}

/// Prints the key and scope only if they are unchanged, because `inspect` would otherwise look up a
/// different lock and call it free.
std::string find_holder_advice(const RoutedLock& lock) {
  const std::string& scope = lock->options.scope;
  const ClientOptions& options = lock->cluster->options();
  const auto network_timeout = std::max(options.connect_timeout, options.operation_timeout);
  const auto advise = [&](std::string arguments) {
    if (network_timeout > ClientOptions().operation_timeout)
      arguments.insert(0, fmt::format("--request-timeout {}ms ", network_timeout.count()));
    return "find the holder with " +
           suggest_command(lock.membership().list->text(), options, arguments, {"`", "`"});
  };

  const std::string& key = lock->key.text();
  if (key == lock->key.given() && excerpt(scope) == scope) {
    return advise(fmt::format("{}inspect {}{}",
                              scope.empty() ? "" : "--scope " + shell_quoted(scope) + ' ',
                              key.starts_with('-') ? "--key=" : "", shell_quoted(key)));
  }
  // Listing needs the text protocol, and fails through a proxy.
  const bool can_list = options.protocol == Protocol::text && !options.best_effort;
  return advise(can_list        ? "list"
                : scope.empty() ? "inspect FULL_KEY"
                                : "--scope FULL_SCOPE inspect FULL_KEY") +
         ", because the key or scope is shortened or escaped here";
}

/// A call can time out behind another thread's request to a hung server, although nobody holds the
/// lock.
std::string timeout_advice(const RoutedLock& lock) {
  const RoundTripTimes& round_trips = lock.server().round_trips();
  constexpr std::chrono::milliseconds tolerated_jitter{50};
  const auto delay = std::chrono::floor<std::chrono::milliseconds>(round_trips.unresponsive_for());
  if (delay < round_trips.typical() + tolerated_jitter)
    return "; increase max_wait, or " + find_holder_advice(lock);
  return fmt::format(
      ": the server has not responded for {} ms; check the network, and whether memcached is hung "
      "or overloaded",
      delay.count());
}

}  // namespace

void throw_would_deadlock(const RoutedLock& lock) {
  throw WouldDeadlock(
      fmt::format("\"{}\" at {} is held by another owner, and a callback cannot wait for it, "
                  "because that would block a shared thread; use try_lock()",
                  lock->key.text(), lock.server().name()),
      lock->key.text(), lock.server().name());
}

void throw_if_server_evicts(const LockSpec& spec, Server& server) {
  if (spec.accepts_evictions() || !server.clock_reader().has_evicted()) return;
  throw ServerError(
      fmt::format("{} has evicted items, so it could evict the lock \"{}\" and admit a second "
                  "holder; {}, or accept that risk with {} or MEMCACHEDLOCK_BEST_EFFORT=on",
                  server.name(), spec.key.text(), eviction_advice,
                  reworded("ClientOptions::best_effort")),
      spec.key.text(), server.name());
}

WouldDeadlock deadlock_error(const RoutedLock& lock, std::string_view cycle) {
  const auto own_lease = find_blocking_own_lease(*lock);
  const char* const advice =
      own_lease ? self_wait_advice(*own_lease, *lock)
                : "always lock keys in the same order, or lock them all in one call";
  WouldDeadlock error(
      fmt::format("deadlock: {}{}; {}; if another thread will release the lock that this "
                  "thread holds, move the lock object to that thread",
                  cycle, scope_suffix(lock->options.scope), advice),
      lock->key.text(), lock.server().name());
  return error;
}

void throw_restart_guard_timeout(const RoutedLock& lock) {
  const std::string& server = lock.server().name();
  throw RestartGuardTimeout(
      fmt::format(
          "timed out waiting for \"{}\" at {}: memcached is new or was restarted or flushed, so no "
          "lock is granted until earlier leases have expired; the restart guard ends in {} ms{}",
          lock->key.text(), server, restart_guard_left(lock).count(),
          scope_suffix(lock->options.scope)),
      lock->key.text(), server);
}

void throw_if_blocked_by_restart_guard(const RoutedLock& lock) {
  const auto guarded = lock->is_majority() ? find_blocking_replica(*lock) : lock;
  if (guarded && restart_guard_left(*guarded).count() > 0) throw_restart_guard_timeout(*guarded);
}

void throw_timed_out(const RoutedLock& lock) {
  throw_if_blocked_by_restart_guard(lock);
  std::string advice = timeout_advice(lock);
  if (const auto own_lease = find_blocking_own_lease(*lock))
    advice = fmt::format(": {}", self_wait_advice(*own_lease, *lock));
  throw TimedOut(fmt::format("timed out waiting for \"{}\" at {} after {} ms{}{}", lock->key.text(),
                             lock.server().name(), lock->options.max_wait.count(),
                             scope_suffix(lock->options.scope), advice),
                 lock->key.text(), lock.server().name());
}

void throw_overloaded(const RoutedLock& lock) {
  const auto own_lease = find_blocking_own_lease(*lock);
  throw Overloaded(
      fmt::format("too many pending calls for \"{}\" in this process (max_pending is {}){}; {}",
                  lock->key.text(), lock->options.max_pending, scope_suffix(lock->options.scope),
                  own_lease ? self_wait_advice(*own_lease, *lock) : "try again later"),
      lock->key.text(), lock.server().name());
}

void throw_cancelled(const RoutedLock& lock) {
  const std::string& key = lock->key.text();
  throw Cancelled(
      fmt::format("waiting for \"{}\" was cancelled{}", key, scope_suffix(lock->options.scope)),
      key, lock.server().name());
}

}  // namespace memcachedlock::detail
