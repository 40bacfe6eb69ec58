// Starts the threads that renew a lease. Starting a thread can fail, so this happens before the
// lock is acquired.
#pragma once

#include <system_error>

#include "../spec/lock_spec.hpp"

namespace memcachedlock::detail {

/// Starts the threads that a renewal needs. If the lease is too short for its first renewal to
/// connect, also opens that connection. Throws Unavailable, ServerError.
void prepare_renewal(const RoutedLock& lock);
/// Opens that connection if the server is too far away for the first renewal to connect in time. A
/// failure is left to that renewal.
void connect_early_if_distant(const RoutedLock& lock);
/// Starts the threads and opens the connection for a renewal that is due soon. Returns false if
/// that fails.
[[nodiscard]] bool can_renew(const RoutedLock& lock);
/// Throws Unavailable to report that the lock was not acquired because the thread that renews its
/// lease could not be started.
[[noreturn]] void throw_no_renewal_thread(const RoutedLock& lock, const std::system_error& error);

}  // namespace memcachedlock::detail
