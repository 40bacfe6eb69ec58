// Calls the observer of a client, and swallows its exceptions.
#pragma once

#include <chrono>
#include <string>

#include "memcachedlock/client_options.hpp"
#include "memcachedlock/observer.hpp"

namespace memcachedlock::detail {

/// Calls the observer, if there is one, and swallows its exceptions.
void notify_observer(const ClientOptions& options, const Event& event) noexcept;
void notify_round_trip(const ClientOptions& options, const std::string& server,
                       std::chrono::nanoseconds duration) noexcept;
void notify_warning(const ClientOptions& options, WarningKind kind,
                    const std::string& text) noexcept;
/// Reports to the observer how a waiter learned of its grant (`kind`). Also reports GrantKind::late
/// `late_notification_count` times, once for each UDP notification that arrived too late for
/// another waiter.
void notify_grant(const ClientOptions& options, const std::string& server, GrantKind kind,
                  unsigned late_notification_count) noexcept;

/// Defers this thread's observer calls until the outermost EventBuffer is destroyed. Use it while
/// holding a mutex, because an observer may call functions that lock the same mutex.
class EventBuffer {
 public:
  EventBuffer() noexcept;
  ~EventBuffer();
  EventBuffer(const EventBuffer&) = delete;
  EventBuffer& operator=(const EventBuffer&) = delete;
};

}  // namespace memcachedlock::detail
