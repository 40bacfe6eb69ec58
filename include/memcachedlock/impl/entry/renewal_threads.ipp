#include "renewal_threads.hpp"

#include <fmt/format.h>

#include "../platform/scheduler.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

void throw_no_renewal_thread(const RoutedLock& lock, const std::system_error& error) {
  throw Unavailable(fmt::format("\"{}\" was not acquired: cannot create the thread that renews its "
                                "lease ({}); raise the thread limit",
                                lock->key.text(), error.what()),
                    lock->key.text(), lock.server().name());
}

void prepare_renewal(const RoutedLock& lock) {
  try {
    lock.server().prepare_renewal(lock->key);
    Scheduler::for_callbacks().prepare();
  } catch (const std::system_error& error) {
    throw_no_renewal_thread(lock, error);
  }
}

bool can_renew(const RoutedLock& lock) {
  try {
    prepare_renewal(lock);
    return true;
  } catch (const std::exception&) {  // no thread, no response, or out of memory
    return false;
  }
}

}  // namespace memcachedlock::detail
