// Rate-limited reporting of warnings, for WarningObserver and for clients without an observer.
#pragma once

#include <string_view>

#include "memcachedlock/observer.hpp"

namespace memcachedlock::detail {

/// Returns whether a warning of this kind is also reported as an EventKind::warning event. The
/// other kinds already have dedicated events.
constexpr bool is_warning_event(WarningKind kind) {
  return kind >= WarningKind::self_wait && kind != WarningKind::locks_back;
}

/// Writes the warning to standard error as one line. The line is dropped if its kind exceeds the
/// rate limit or the write would block. Thread-safe. Throws std::bad_alloc.
void report_warning(WarningKind kind, std::string_view text);

/// Wraps `sink` in the same formatting and rate limiting as report_warning(). The returned sink has
/// its own rate limit, which it does not share with other sinks.
[[nodiscard]] WarningObserver::Sink with_rate_limit(WarningObserver::Sink sink);

}  // namespace memcachedlock::detail
