// Reads the environment variables for notifications, TLS, authentication and best-effort mode.
#pragma once

#include <string>

namespace memcachedlock::detail {

/// Returns whether MEMCACHEDLOCK_NOTIFY disables the UDP notifications that tell waiters they got a
/// lock. An unrecognized value also disables them and logs one warning, because operators turn
/// notifications off to guard against forged datagrams, and a typo must not leave notifications on.
bool notifications_disabled();
/// Returns whether MEMCACHEDLOCK_NOTIFY explicitly enables notifications.
bool notifications_explicitly_enabled();

/// Returns the advice that ends the errors that a shared cache causes in the default mode.
[[nodiscard]] std::string best_effort_advice();

}  // namespace memcachedlock::detail
