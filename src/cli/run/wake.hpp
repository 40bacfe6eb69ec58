// Waiting for several events at once: a signal, another thread, the end of a process, or a
// deadline.
#pragma once

#include <chrono>
#include <optional>

#include "cli/signals.hpp"

namespace memcachedlock::cli {

/// Lets one thread wake another that waits for descriptors.
class WakeFd {
 public:
  /// Throws std::system_error.
  WakeFd();
  ~WakeFd();
  WakeFd(const WakeFd&) = delete;
  WakeFd& operator=(const WakeFd&) = delete;
  void notify() const noexcept;
  /// Returns whether notify() was called since the last call of take_notification().
  [[nodiscard]] bool take_notification() const noexcept;
  [[nodiscard]] int descriptor() const noexcept { return descriptor_; }

 private:
  int descriptor_;
};

/// The descriptors that wait_for() watches besides the WakeFd.
struct EventSources {
  int signals = -1;  ///< from catch_signals()
  int process = -1;  ///< pidfd of the command if that is no child
};

/// Returns a pidfd of this process. Throws std::system_error, as it does before Linux 5.3.
int open_own_pidfd();
/// Returns whether the process of a pidfd has ended; false for -1.
bool has_ended(int process);
/// Sends a signal to the process of a pidfd, unless that process has ended.
void send(int process, int signal);
/// Passes a received signal on to the process of a pidfd. Signals from our parent are not passed
/// on. The parent is a service manager, which has sent them to that process too.
void forward_signal(ReceivedSignal signal, int process);

/// Waits until a signal arrives, the process ends, `wake_fd` is notified, or `until` has passed.
void wait_for(const EventSources& from, const WakeFd& wake_fd,
              std::optional<std::chrono::steady_clock::time_point> until);

}  // namespace memcachedlock::cli
