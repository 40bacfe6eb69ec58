// How warnings are reported by a client without an observer, and by a WarningObserver.
#pragma once

#include <string_view>

#include "memcachedlock/observer.hpp"

namespace memcachedlock::detail {

/// Returns whether an observer gets the warning as EventKind::warning. It learns of the others by
/// events of their own.
constexpr bool is_warning_event(WarningKind kind) {
  return kind >= WarningKind::self_wait && kind != WarningKind::locks_back;
}

/// Writes the warning as one line, unless there were too many of its kind lately, or standard error
/// would block. Thread safe. Throws std::bad_alloc.
void report_warning(WarningKind kind, std::string_view text);

/// Returns a function that does the same with `sink`, and has its own count of the warnings.
[[nodiscard]] WarningObserver::Sink with_limited_rate(WarningObserver::Sink sink);

}  // namespace memcachedlock::detail
