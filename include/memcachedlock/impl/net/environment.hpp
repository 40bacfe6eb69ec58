// The environment variables for notifications, TLS and the login.
#pragma once

namespace memcachedlock::detail {

/// Whether the environment switches notifications off. An unknown value does so too, because the
/// switch is a defence against forged grants. The first such call writes a warning.
bool notifications_disabled();
/// Whether the environment switches them on explicitly.
bool notifications_explicitly_enabled();

}  // namespace memcachedlock::detail
