// Ensures that only one thread per process checks a server that is new, or was restarted or flushed
// (single flight).
#pragma once

#include <chrono>
#include <condition_variable>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <thread>

#include "../base/failure.hpp"
#include "../platform/mutex.hpp"
#include "memcachedlock/client_options.hpp"

namespace memcachedlock::detail {

/// The checks on first contact open their own connections. If every thread ran them, a busy process
/// could overload the server so that it responds to nobody.
///
/// Thread-safe.
class FirstContact {
 public:
  FirstContact(std::string server, const ClientOptions& options);

  /// Calls `contact` and returns true, unless another thread's call is in flight. In that case,
  /// waits for that call and returns false if it succeeds, or rethrows its error for `key` if it
  /// found this server unavailable. If that call fails otherwise or takes too long, a waiting
  /// thread takes over.
  bool run(const std::string& key, const std::function<void()>& contact);

 private:
  struct Call {
    std::thread::id thread = std::this_thread::get_id();
    bool has_succeeded = false;
    std::optional<SharedFailure> outage;
  };

  /// Returns the call that this thread must make, or null if another thread's call has succeeded.
  std::shared_ptr<Call> begin_or_await_call(const std::string& key);
  void end_call(const Call& call) noexcept;

  const std::string server_;
  // Bounds the wait for another thread's call, which an observer can block indefinitely.
  const std::chrono::milliseconds max_wait_;
  Mutex mutex_;
  std::condition_variable_any ended_;
  std::shared_ptr<Call> running_ MCL_GUARDED_BY(mutex_);
};

}  // namespace memcachedlock::detail
