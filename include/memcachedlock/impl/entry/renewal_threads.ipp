#include "renewal_threads.hpp"

#include <fmt/format.h>

#include "../platform/scheduler.hpp"
#include "../spec/lifetimes.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

namespace {

void start_renewal_threads(const RoutedLock& lock) {
  try {
    lock.server().renewal_scheduler().prepare();
    Scheduler::for_callbacks().prepare();
  } catch (const std::system_error& error) {
    throw_no_renewal_thread(lock, error);
  }
}

}  // namespace

void throw_no_renewal_thread(const RoutedLock& lock, const std::system_error& error) {
  throw Unavailable(fmt::format("\"{}\" was not acquired: cannot create the thread that renews its "
                                "lease ({}); raise the thread limit",
                                lock->key.text(), error.what()),
                    lock->key.text(), lock.server().name());
}

/// A longer lease leaves the connection to a background thread, which opens it only if the lock is
/// still held at the first check for a restart, or at the first renewal.
void prepare_renewal(const RoutedLock& lock) {
  start_renewal_threads(lock);
  if (is_brief_lease(lock.first_lease())) lock.server().open_background_connection(lock->key);
}

/// The first renewal has two thirds of the lease, and gets 32 round trips for TLS, SASL and the
/// batches of a set.
bool is_too_distant_to_connect_later(const RoutedLock& lock) {
  return lock->options.timeout < 48 * lock.server().round_trips().last();
}

bool try_to_connect_for_renewal(const RoutedLock& lock) {
  try {
    start_renewal_threads(lock);
    lock.server().open_background_connection(lock->key);
    return true;
  } catch (const std::exception&) {  // no thread, no response, or out of memory
    return false;
  }
}

}  // namespace memcachedlock::detail
