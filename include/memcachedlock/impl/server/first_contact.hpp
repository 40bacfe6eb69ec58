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

/// Lets one thread initialize and check a server while the other threads wait for the result. The
/// checks open extra connections, so if every thread of a busy process ran them, they could
/// overload the server.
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
    std::optional<SharedFailure> unavailable_error;
  };

  /// Returns the call that this thread must make, or null if another thread's call has succeeded.
  std::shared_ptr<Call> begin_or_await_call(const std::string& key);
  void end_call(const Call& call) noexcept;

  const std::string server_;
  // Limits the wait for another thread's call, because that call may be blocked indefinitely in the
  // application's observer callback.
  const std::chrono::milliseconds max_wait_;
  Mutex mutex_;
  std::condition_variable_any call_ended_;
  std::shared_ptr<Call> current_call_ MCL_GUARDED_BY(mutex_);
};

}  // namespace memcachedlock::detail
