// Finds out whether a thread has ended, and what it holds.
#pragma once

#include <memory>
#include <vector>

namespace memcachedlock::detail {

/// An object of the calling thread, which ends with the thread: a std::weak_ptr to it shows that.
/// It outlives the thread's thread_local objects, because their destructors may still use locks.
/// Throws std::bad_alloc and std::system_error, but only at the thread's first call.
std::shared_ptr<const void> this_thread_token();
/// Like this_thread_token(), but returns null in a thread that has never called
/// this_thread_token().
std::shared_ptr<const void> existing_thread_token() noexcept;
/// An object of the calling thread that others may keep, so that its use_count() counts them, and
/// the thread itself. Throws as this_thread_token() does.
std::shared_ptr<const void> this_thread_hold_counter();

/// An object that the thread has made, and that any thread may destroy.
struct ThreadObject {
  std::size_t hash;  ///< of the lock, for a lease
  std::weak_ptr<void> object;
};
using ThreadObjects = std::vector<ThreadObject>;
enum class ThreadObjectKind { lease, outer_attempt };
/// Returns a list that lives as long as this_thread_token(); null if existing_thread_token() is.
ThreadObjects* objects_of_this_thread(ThreadObjectKind kind) noexcept;

}  // namespace memcachedlock::detail
