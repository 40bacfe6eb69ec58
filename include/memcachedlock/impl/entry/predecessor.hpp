// A waiter's link to the entry directly ahead of it, as in an MCS lock (PROTOCOL.md, "Rules of
// direct handoffs").
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>

#include "../net/notification_socket.hpp"
#include "../server/notifier.hpp"
#include "../wire/record.hpp"

namespace memcachedlock::detail {

/// Introduces a waiter to its predecessor, and receives the news of that entry's departure. Used by
/// one thread at a time.
class Predecessor {
 public:
  /// Follows `ahead`, which is the entry directly before `our_entry`. `wake` and
  /// `wants_hint` are as for a PendingGrant.
  void follow(const Entry& ahead, const Entry& our_entry, const Notifier& notifier,
              const std::function<void()>& wake, bool wants_hint);
  /// Ignores any later message.
  void forget() noexcept {
    id_.clear();
    news_.reset();
  }

  [[nodiscard]] bool has_news() const { return news_ && news_->is_notified(); }
  /// Returns whether the predecessor has announced its release since the last call.
  [[nodiscard]] bool take_hint() { return news_ && news_->take_hint(); }
  /// Returns the predecessor's fencing epoch if it has offered a direct handoff since the last
  /// call.
  [[nodiscard]] std::optional<std::uint64_t> take_handoff();

 private:
  std::string id_;
  std::optional<PendingGrant> news_;
};

}  // namespace memcachedlock::detail
