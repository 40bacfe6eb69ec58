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

  /// Calls `contact`, but first waits for the call of another thread, which leaves it little to do.
  /// If that call finds this server unavailable, throws its error for `key` instead.
  void run(const std::string& key, const std::function<void()>& contact);

 private:
  struct Call {
    std::thread::id thread = std::this_thread::get_id();
    bool has_succeeded = false;
    std::optional<SharedFailure> outage;
  };

  /// Returns the call that this thread must make for all; null if it calls only for itself.
  std::shared_ptr<Call> take_turn(const std::string& key);
  void end_turn() noexcept;

  const std::string server_;
  const std::chrono::milliseconds patience_;  // an observer may keep the first thread for any time
  Mutex mutex_;
  std::condition_variable_any ended_;
  std::shared_ptr<Call> running_ MCL_GUARDED_BY(mutex_);
};

}  // namespace memcachedlock::detail
