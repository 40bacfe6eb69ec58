// Sends the UDP notifications for the locks of one server (PROTOCOL.md, "Notifications").
#pragma once

#include <string>
#include <string_view>

#include "../connection/snapshot.hpp"
#include "../net/notification_socket.hpp"
#include "memcachedlock/client_options.hpp"
#include "memcachedlock/observer.hpp"

namespace memcachedlock::detail {

/// One client's view of the socket that all clients of the process share for a server.
class Notifier {
 public:
  Notifier(NotificationSocket& socket, const ClientOptions& options, const std::string& server)
      : socket_(socket), options_(options), server_(server) {}

  [[nodiscard]] NotificationSocket& socket() const noexcept { return socket_; }
  [[nodiscard]] bool is_on() const { return options_.notify && !socket_.is_off(); }
  /// Tells each holder in `record` that it now has the lock, unless it has already acknowledged
  /// that or has the acquisition id `excluded_id`. `snapshot` is the read that returned the record.
  void notify_holders(const Record& record, const Snapshot& snapshot,
                      std::string_view excluded_id = {}) const;
  /// Reports to the socket and the observer how a waiter learned that it holds the lock.
  void note_grant(GrantKind kind, bool by_datagram = false) const;

 private:
  NotificationSocket& socket_;
  const ClientOptions& options_;
  const std::string& server_;
};

}  // namespace memcachedlock::detail
