// The time at which the guard process kills the command because `run` has not done so.
#pragma once

#include <poll.h>
#include <sys/mman.h>

#include <algorithm>
#include <atomic>
#include <cerrno>
#include <chrono>
#include <ctime>
#include <functional>
#include <new>
#include <system_error>
#include <utility>

#include "cli/run/run_options.hpp"

namespace memcachedlock::cli {

/// A watchdog timer in shared memory, which `run` advances and its guard process waits for. It
/// expires just before the lease, so the command is killed in time even if `run` is stopped.
class KillDeadline {
 public:
  /// Throws std::system_error.
  KillDeadline(const RunOptions& options, milliseconds lease_left) : options_(options) {
    void* const memory =
        mmap(nullptr, sizeof(Shared), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (memory == MAP_FAILED) throw std::system_error(errno, std::generic_category(), "mmap");
    shared_ = new (memory) Shared;
    set_lease_left(lease_left);
  }
  ~KillDeadline() { munmap(shared_, sizeof(Shared)); }
  KillDeadline(const KillDeadline&) = delete;
  KillDeadline& operator=(const KillDeadline&) = delete;

  /// Sets the deadline halfway between the default time of `run`'s own SIGKILL and the expiry.
  void set_lease_left(milliseconds lease_left) {
    shared_->deadline = boot_time() + lease_left - (options_.default_grace() / 2);
  }

  /// Must be called just before the command starts, so that a late command gets no extra time.
  void note_start() const { shared_->has_started_in_time = boot_time() < shared_->deadline.load(); }

  /// Blocks until the command must be killed and returns true, or until `descriptor` is readable.
  bool expires_before_input(int descriptor, const std::function<bool()>& is_suspended) const {
    if (options_.on_lost == OnLost::ignore) return false;
    constexpr milliseconds zero{0};
    constexpr milliseconds poll_interval{250};
    // A suspended command does no harm. When it resumes, `run` gets this long to terminate it.
    constexpr milliseconds time_after_suspension{1'000};
    const milliseconds grace =
        options_.on_lost == OnLost::kill ? zero : options_.grace.value_or(zero);
    milliseconds spared_until{0};
    const auto kill_time = [&] { return std::max(shared_->deadline.load(), spared_until) + grace; };
    // On a busy host, this process can be suspended before it first runs.
    const bool is_first_wait = !std::exchange(has_waited_, true);
    if (is_first_wait && shared_->has_started_in_time &&
        boot_time() > shared_->deadline.load() + poll_interval)
      spared_until = boot_time() + time_after_suspension;

    for (pollfd input{descriptor, POLLIN, 0};;) {
      const milliseconds slept_at = boot_time();
      const milliseconds timeout = std::clamp(kill_time() - slept_at, zero, poll_interval);
      if (poll(&input, 1, static_cast<int>(timeout.count())) > 0) return false;

      const milliseconds now = boot_time();
      if (now < shared_->deadline.load()) continue;
      // Oversleeping means that this process was suspended too, as in a paused container.
      const bool has_overslept = now > slept_at + timeout + poll_interval;
      if (has_overslept || is_suspended()) spared_until = now + time_after_suspension;
      if (now < kill_time()) continue;
      shared_->has_expired = true;
      return true;
    }
  }

  [[nodiscard]] bool has_expired() const { return shared_->has_expired; }

 private:
  struct Shared {
    std::atomic<milliseconds> deadline;
    std::atomic<bool> has_started_in_time;
    std::atomic<bool> has_expired;
  };

  /// Returns the time on the clock of leases, which keeps running while the host is suspended.
  static milliseconds boot_time() {
    timespec time{};
    clock_gettime(CLOCK_BOOTTIME, &time);
    return std::chrono::floor<milliseconds>(std::chrono::seconds(time.tv_sec) +
                                            std::chrono::nanoseconds(time.tv_nsec));
  }

  const RunOptions& options_;
  Shared* shared_ = nullptr;
  mutable bool has_waited_ = false;
};

}  // namespace memcachedlock::cli
