// Time limits of requests that suit tests on a busy machine.
#pragma once

#include <chrono>
#include <string_view>

#include "memcachedlock/client.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/options.hpp"

/// The limit for servers that answer, or refuse at once. Only a request that hangs reaches it,
/// because an answer may take seconds on a busy machine.
inline constexpr std::chrono::milliseconds patience = std::chrono::minutes(1);

/// The limit for tests in which a server hangs. A request before or after the hang may reach it
/// too, so it belongs in until_answered().
inline constexpr std::chrono::milliseconds limit_of_hangs = std::chrono::seconds(1);

/// For tests that count requests. A holder with a guard probes its server once a second.
inline constexpr auto unwatched = memcachedlock::RestartGuard::off;

/// With this `restart_window`, a new client of a new server waits only for the restart pause.
inline constexpr std::chrono::milliseconds test_window{1500};

/// Replaces the default `restart_window` with test_window.
inline memcachedlock::MemcachedClient patient_client(std::string_view servers,
                                                     memcachedlock::ClientOptions options = {}) {
  options.connect_timeout = options.operation_timeout = patience;
  if (options.restart_window == memcachedlock::ClientOptions().restart_window)
    options.restart_window = test_window;
  return memcachedlock::MemcachedClient(servers, options);
}

/// Calls `action` again while it throws Unavailable, because a stall can use up a short limit.
template <class Action>
auto until_answered(const Action& action) {
  for (const auto end = std::chrono::steady_clock::now() + patience;;) {
    try {
      return action();
    } catch (const memcachedlock::Unavailable&) {
      if (std::chrono::steady_clock::now() > end) throw;
    }
  }
}
