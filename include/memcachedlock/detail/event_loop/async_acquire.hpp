// Operations on locks that block no thread, for event loops.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <exception>
#include <functional>
#include <memory>
#include <optional>

#include "memcachedlock/detail/calls/lock_ref.hpp"
#include "memcachedlock/lease.hpp"

namespace memcachedlock::detail {

/// An operation that the background threads of the lock's servers carry out. A lock object can be
/// used by one operation at a time, and must stay where it is until the end. This object itself is
/// not needed after start().
class MEMCACHEDLOCK_EXPORT AsyncOperation {
 public:
  AsyncOperation(const AsyncOperation&) = delete;
  AsyncOperation& operator=(const AsyncOperation&) = delete;

  /// Throws std::system_error if the thread can't be started; then nothing has begun.
  void start();
  /// Ends an acquire with Cancelled, unless it has ended already. Releases and extensions go on.
  /// May be called from any thread.
  void cancel() noexcept;
  /// Begins no further request; abandon() must follow. May be called from any thread.
  void forsake() noexcept;
  /// Gives the operation up. Waits for a request that is under way. Afterwards, the lock object is
  /// not used any more, and the completion is not called. May be called from any thread but the
  /// background thread.
  void abandon() noexcept;

 protected:
  class MEMCACHEDLOCK_HIDDEN Task;
  explicit AsyncOperation(std::shared_ptr<Task> task);
  ~AsyncOperation();

  const std::shared_ptr<Task> task_;
};

/// Acquires a lock. Waits in the same queues as the threads of the process.
class MEMCACHEDLOCK_EXPORT AsyncAcquire : public AsyncOperation {
 public:
  /// Called in the background thread with an error, or with whether the lock is held. If it throws,
  /// it is called again, without the error.
  using Done = std::function<void(std::exception_ptr, bool)>;

  /// Without `limit`, waits as long as lock() would. If LockOptions::owner is
  /// OwnerId::this_thread(), the lock object itself is the owner. Throws std::system_error as
  /// lock() does.
  AsyncAcquire(LockRef lock, std::optional<std::chrono::nanoseconds> limit, Done done);
  AsyncAcquire(BasicLock& lock, std::optional<std::chrono::nanoseconds> limit, Done done);
  ~AsyncAcquire();
};

/// Releases a lock, as release() does.
class MEMCACHEDLOCK_EXPORT AsyncRelease : public AsyncOperation {
 public:
  /// Called as AsyncAcquire::Done is, with an error or the outcome.
  using Done = std::function<void(std::exception_ptr, Release)>;

  AsyncRelease(LockRef lock, Done done);
  AsyncRelease(BasicLock& lock, Done done);
  ~AsyncRelease();
};

/// Extends a lease, as extend() does.
class MEMCACHEDLOCK_EXPORT AsyncExtend : public AsyncOperation {
 public:
  /// Called as AsyncAcquire::Done is, with an error, or with whether the lease was extended.
  using Done = std::function<void(std::exception_ptr, bool)>;

  AsyncExtend(LockRef lock, Done done);
  AsyncExtend(BasicLock& lock, Done done);
  ~AsyncExtend();
};

}  // namespace memcachedlock::detail
