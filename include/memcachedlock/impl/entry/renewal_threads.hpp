// Starts the threads that renew a lease. Starting a thread can fail, so this happens before the
// lock is acquired.
#pragma once

#include <system_error>

#include "../spec/lock_spec.hpp"

namespace memcachedlock::detail {

/// Starts the threads that a renewal needs. If the lease is too short for its first renewal to
/// connect, also opens that connection. Throws Unavailable, ServerError.
void prepare_renewal(const RoutedLock& lock);
/// Returns whether the server is too far away for the first renewal to connect in time.
[[nodiscard]] bool is_too_distant_to_connect_later(const RoutedLock& lock);
/// Starts the threads, and always opens the connection. Returns false if that fails.
bool try_to_connect_for_renewal(const RoutedLock& lock);
/// Throws Unavailable to report that the lock was not acquired because the thread that renews its
/// lease could not be started.
[[noreturn]] void throw_no_renewal_thread(const RoutedLock& lock, const std::system_error& error);

}  // namespace memcachedlock::detail
