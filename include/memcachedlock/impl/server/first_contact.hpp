// Lets one thread of a process check a server that is new, or has lost its memory.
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

/// The checks of a first contact open connections of their own. If each thread made them, a busy
/// process would keep the server from answering anybody.
///
/// Thread safe.
class FirstContact {
 public:
  FirstContact(std::string server, const ClientOptions& options);

  /// Calls `contact` and returns true, unless another thread is making a call. Waits for that call
  /// then, and returns false if it succeeds. If it finds this server unavailable, throws its error
  /// for `key`.
  bool run(const std::string& key, const std::function<void()>& contact);

 private:
  struct Call {
    std::thread::id thread = std::this_thread::get_id();
    bool has_succeeded = false;
    std::optional<SharedFailure> outage;
  };

  /// Returns the call that this thread must make; null if that of another thread has succeeded.
  std::shared_ptr<Call> begin_or_await_call(const std::string& key);
  void end_call(const Call& call) noexcept;

  const std::string server_;
  const std::chrono::milliseconds max_wait_;  // an observer may keep the first thread for any time
  Mutex mutex_;
  std::condition_variable_any ended_;
  std::shared_ptr<Call> running_ MCL_GUARDED_BY(mutex_);
};

}  // namespace memcachedlock::detail
