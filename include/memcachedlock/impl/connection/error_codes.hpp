// Translates libmemcached's error codes into failures that name their cause.
#pragma once

#include <libmemcached-1.0/memcached.h>

#include "../base/failure.hpp"
#include "memcachedlock/client_options.hpp"

namespace memcachedlock::detail {

inline constexpr const char* check_address_hint = "; check the address and ClientOptions::protocol";

/// Translates a libmemcached error other than a timeout into a Failure. `system_errno` is the errno
/// that libmemcached recorded, and `is_new_connection` means that the connection has had no
/// response yet.
[[nodiscard]] Failure failure_of(memcached_return_t code, int system_errno,
                                 const ClientOptions& options, bool is_new_connection);

}  // namespace memcachedlock::detail
