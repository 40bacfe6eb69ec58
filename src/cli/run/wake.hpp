// Waiting for several kinds of event at once: a signal, a notification from another thread, the
// exit of a process, or a deadline.
#pragma once

#include <chrono>
#include <optional>

#include "cli/signals.hpp"

namespace memcachedlock::cli {

/// An eventfd with which one thread wakes another that is blocked in wait_for().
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
  int signal_fd = -1;      ///< from catch_signals()
  int command_pidfd = -1;  ///< pidfd of the command with --no-fork, otherwise -1
};

/// Returns a pidfd for this process. Throws std::system_error on failure, including on Linux before
/// 5.3, which has no pidfd_open().
int open_own_pidfd();
/// Returns whether the process behind a pidfd has exited. Returns false if `pidfd` is -1.
bool has_exited(int pidfd);
/// Sends a signal through a pidfd. Does nothing if the process has exited.
void send_signal(int pidfd, int signal);
/// Forwards a received signal through a pidfd, unless the parent of this process sent it. With
/// --no-fork, this process is the helper that holds the lock, and its parent is the service manager
/// that adopted it as an orphan. The service manager also signals the command directly, so
/// forwarding would deliver the signal twice.
void forward_signal(ReceivedSignal signal, int pidfd);

/// Blocks until a signal arrives, the process of `sources.command_pidfd` exits, `wake_fd` is
/// notified, or `until` has passed.
void wait_for(const EventSources& sources, const WakeFd& wake_fd,
              std::optional<std::chrono::steady_clock::time_point> until);

}  // namespace memcachedlock::cli
