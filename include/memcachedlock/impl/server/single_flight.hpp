// Ensures that only one thread at a time runs a check of a server.
#pragma once

#include <chrono>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <thread>

#include "../base/failure.hpp"
#include "../platform/condition_variable.hpp"
#include "../platform/mutex.hpp"
#include "memcachedlock/client_options.hpp"

namespace memcachedlock::detail {

/// Lets one thread check a server while the other threads wait for the result, because the checks
/// of every thread of a busy process could overload the server.
///
/// Thread-safe.
class SingleFlight {
 public:
  SingleFlight(std::string server, const ClientOptions& options);

  /// Runs the callback `check_server`, which initializes or checks the server, in one thread at a
  /// time. Returns true if this thread ran it. If another thread is already running its callback,
  /// waits for the outcome. Returns false if that thread succeeds, and throws its error (naming
  /// `key`) if it found the server unavailable. If it fails for another reason or takes too long,
  /// one of the waiting threads runs its own callback. A callback that began before `not_before` is
  /// ignored, so this thread runs its own concurrently.
  bool run(const std::string& key, const std::function<void()>& check_server,
           Clock::time_point not_before = Clock::time_point::min());

 private:
  struct Outcome {
    bool has_succeeded = false;
    std::optional<SharedFailure> unavailable_error;
  };
  /// One thread's run of the server checks.
  struct Call {
    const std::thread::id thread = std::this_thread::get_id();
    const Clock::time_point began = Clock::now();
    // Set under `mutex_`, when the call ends or another thread stops waiting for it.
    std::optional<Outcome> outcome;
    ConditionVariable ended;
  };

  /// Waits while another thread is checking the server, and returns null if that thread succeeds.
  /// Otherwise returns a new Call, and this thread must run the checks itself.
  std::shared_ptr<Call> begin_or_await_call(const std::string& key, Clock::time_point not_before);
  /// Wakes the threads that wait for `call`.
  void end_call(Call& call, Outcome outcome) noexcept MCL_REQUIRES(mutex_);

  const std::string server_name_;
  // How long a thread waits for another thread to finish checking the server before it runs the
  // checks itself. A limit is needed because the checks invoke the application's observer callback,
  // which may block indefinitely.
  const std::chrono::milliseconds max_wait_for_other_thread_;
  Mutex mutex_;
  std::shared_ptr<Call> current_call_ MCL_GUARDED_BY(mutex_);
};

}  // namespace memcachedlock::detail
