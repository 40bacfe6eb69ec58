#include "default_observer.hpp"

#include <fmt/format.h>

#include <chrono>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <utility>

#include "../platform/clock.hpp"
#include "../platform/mutex.hpp"
#include "../platform/process.hpp"
#include "../platform/thread_guards.hpp"
#include "memcachedlock/detail/visible.hpp"
#include "memcachedlock/error.hpp"
#include "standard_error.hpp"

namespace memcachedlock::detail {

namespace {

/// Allows five distinct lines per minute for each kind of warning, so that a frequent kind cannot
/// crowd out the others. WarningKind::ignored_option is logged only once, because it persists until
/// the application is changed.
class WarningRateLimiter {
 public:
  /// Returns nullopt if the warning must be suppressed. Otherwise returns how many warnings of its
  /// kind were suppressed since the last line.
  std::optional<unsigned> admit(WarningKind kind, std::string_view text) {
    const bool should_log_only_once = kind == WarningKind::ignored_option;
    const std::size_t max_lines = should_log_only_once ? 1 : 5;
    const auto now = Clock::now();
    const MutexLock lock(mutex_);
    RateLimitWindow& window = windows_[kind];
    if (!should_log_only_once && now >= window.end) {
      window.end = now + std::chrono::minutes(1);
      window.logged_lines.clear();
    }

    // The line that reports the end of a logged outage bypasses the rate limit. Otherwise the log
    // would suggest that the outage continues, and no later line would correct that.
    const bool is_within_rate_limit =
        window.logged_lines.size() < max_lines && window.logged_lines.emplace(text).second;
    const bool ends_logged_outage = kind == WarningKind::locks_back && is_outage_logged_;
    if (!is_within_rate_limit && !ends_logged_outage) {
      ++window.suppressed_count;
      return std::nullopt;
    }

    if (kind == WarningKind::unlocked_run) is_outage_logged_ = true;
    if (kind == WarningKind::locks_back) {
      is_outage_logged_ = false;
      // Reset the rate limit for outage warnings, so that the next outage is logged. Skip the reset
      // if this recovery message was a duplicate or exceeded its own rate limit, because the server
      // is then flapping and would flood the log.
      if (is_within_rate_limit) windows_[WarningKind::unlocked_run].logged_lines.clear();
    }
    return std::exchange(window.suppressed_count, 0);
  }

 private:
  struct RateLimitWindow {
    Clock::time_point end = Clock::time_point::min();
    std::set<std::string> logged_lines;
    unsigned suppressed_count = 0;
  };
  Mutex mutex_;
  std::map<WarningKind, RateLimitWindow> windows_ MCL_GUARDED_BY(mutex_);
  // Whether an outage has been logged but its end (WarningKind::locks_back) has not.
  bool is_outage_logged_ MCL_GUARDED_BY(mutex_) = false;
};

/// Returns the formatted line for a warning, or nullopt if the rate limit suppresses it.
std::optional<std::string> rate_limited_line(WarningKind kind, std::string_view text,
                                             WarningRateLimiter& rate_limiter) {
  const auto suppressed_count = rate_limiter.admit(kind, text);
  if (!suppressed_count) return std::nullopt;
  // Error's constructor adds the "memcachedlock: " prefix exactly once.
  std::string line = Error(escape_invisible(text)).what();
  if (*suppressed_count > 0)
    line += fmt::format(" ({} similar warning{} suppressed)", *suppressed_count,
                        *suppressed_count == 1 ? "" : "s");
  return line;
}

}  // namespace

void report_warning(WarningKind kind, std::string_view text) {
  static constinit PerProcessForever<WarningRateLimiter> rate_limiter;
  const auto line = rate_limited_line(kind, text, rate_limiter.get());
  if (!line) return;

  const ErrnoSaver errno_saver;
  const NoCancellation no_cancellation;
  log_to_standard_error(*line + '\n', std::chrono::milliseconds(0));
}

WarningObserver::Sink with_rate_limit(WarningObserver::Sink sink) {
  auto rate_limiter = std::make_shared<PerProcess<WarningRateLimiter>>();
  return [rate_limiter, sink = std::move(sink)](WarningKind kind, std::string_view text) {
    if (const auto line = rate_limited_line(kind, text, rate_limiter->get())) sink(kind, *line);
  };
}

}  // namespace memcachedlock::detail
