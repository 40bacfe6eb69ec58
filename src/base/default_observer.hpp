// What a client without an observer writes to standard error.
#pragma once

#include <string_view>

namespace memcachedlock::detail {

/// What a user must know, although no result or exception says it.
enum class Warning {
  lost_lease,
  unlocked_run,
  failing_worker,
  outage,
  not_held,
  self_wait,
  restart_guard,
  ignored_option,
  nested_wait,
  long_lease,
  wrong_result,
  early_end,
  deadlock
};

/// Returns whether an observer gets the warning as EventKind::warning. It learns of the others by
/// events of their own.
constexpr bool is_warning_event(Warning kind) { return kind >= Warning::self_wait; }

/// Writes the warning as one line, unless there were too many of its kind lately, or standard error
/// would block. Thread safe. Throws std::bad_alloc.
void observe_by_default(Warning kind, std::string_view text);

}  // namespace memcachedlock::detail
