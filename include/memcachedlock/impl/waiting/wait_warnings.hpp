// The warnings by which a service that stands still names the key and the holder that it waits for.
#pragma once

#include "../platform/clock.hpp"
#include "../spec/lock_spec.hpp"
#include "../wire/record.hpp"

namespace memcachedlock::detail {

/// Warns if a ZLock has waited some seconds for `holder`: once in this process for each hold. Other
/// locks don't, because they may guard long jobs. Call it after observe_entries().
void warn_of_slow_holder(const RoutedLock& lock, const Entry& holder);

/// Warns if this process has `waited` long for a holder whose lease has now run out.
void warn_of_dead_holder(const RoutedLock& lock, const Entry& holder,
                         Clock::duration waited) noexcept;

/// Warns that many calls of this process have been pending at the key for `time`.
void warn_of_long_queue(const RoutedLock& lock, std::chrono::seconds time) noexcept;

/// Reports by an event and a warning that LockOptions::max_pending has refused an acquire.
void report_overload(const RoutedLock& lock) noexcept;

/// Warns that a call runs without its lock because of `error`.
void warn_of_unlocked_run(const RoutedLock& lock, const Error& error) noexcept;
/// Must be called after each grant. Reports the first one after an outage with unlocked runs.
void report_recovery(const RoutedLock& lock) noexcept;

/// While this object lives, its thread waits to replace a holder that dies, and does not warn of
/// one.
class StandbyScope {
 public:
  StandbyScope() noexcept;
  ~StandbyScope();
  StandbyScope(const StandbyScope&) = delete;
  StandbyScope& operator=(const StandbyScope&) = delete;
};

}  // namespace memcachedlock::detail
