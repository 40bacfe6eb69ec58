// Per-thread state that shows whether a thread has exited and which locks it holds.
#pragma once

#include <memory>
#include <vector>

namespace memcachedlock::detail {

/// Returns a token that is destroyed when the calling thread exits, so a std::weak_ptr to it shows
/// whether the thread is alive. The token outlives the thread's thread_local objects, whose
/// destructors may still use locks. The first call in a thread can throw std::bad_alloc or
/// std::system_error.
std::shared_ptr<const void> this_thread_token();
/// Like this_thread_token(), but returns null in a thread that has never called
/// this_thread_token().
std::shared_ptr<const void> existing_thread_token() noexcept;
/// Returns a pointer whose reference count tracks how many locks the calling thread holds. Each
/// held lock keeps a copy of the pointer, so use_count() is the number of copies plus one for the
/// thread itself. Throws like this_thread_token().
std::shared_ptr<const void> this_thread_hold_counter();

/// A weak reference to an object that this thread created and that any thread may destroy.
struct ThreadObject {
  std::size_t hash;  ///< For a lease, the hash of the lock that it holds. Otherwise 0.
  std::weak_ptr<void> object;
};
using ThreadObjects = std::vector<ThreadObject>;
enum class ThreadObjectKind { lease, outer_attempt };
/// Returns the calling thread's list of leases, or its list of transaction attempts that run under
/// a DeferredWaits (OuterAttempt), depending on `kind`. The list lives until the thread exits.
/// Returns null if the thread has never called this_thread_token().
ThreadObjects* objects_of_this_thread(ThreadObjectKind kind) noexcept;

}  // namespace memcachedlock::detail
