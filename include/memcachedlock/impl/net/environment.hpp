// Reads the environment variables for notifications, TLS and authentication.
#pragma once

namespace memcachedlock::detail {

/// Returns whether MEMCACHEDLOCK_NOTIFY disables notifications. An unrecognized value also disables
/// them, and logs one warning, because the setting is a defense against forged grants.
bool notifications_disabled();
/// Returns whether MEMCACHEDLOCK_NOTIFY explicitly enables notifications.
bool notifications_explicitly_enabled();

}  // namespace memcachedlock::detail
