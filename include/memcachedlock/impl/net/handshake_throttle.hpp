// Paces the TLS handshakes and logins of a client at one server.
#pragma once

#include <chrono>
#include <memory>

#include "../platform/clock.hpp"
#include "../platform/mutex.hpp"

namespace memcachedlock::detail {

/// A handshake costs the server much, even if its client has given up. Many at once can all time
/// out, again and again. So a client makes one at a time, and a random and growing pause follows
/// each one that times out. A pool that has a connection opens another only after eight times the
/// length of the last handshake. The renewing thread waits for none of this, so that holders return
/// first after a restart.
///
/// Thread safe.
class HandshakeThrottle {
  struct End {
    void operator()(HandshakeThrottle* all) const noexcept;
  };

 public:
  /// The right to shake hands, until it is destroyed.
  using Permit = std::unique_ptr<HandshakeThrottle, End>;

  static constexpr std::chrono::milliseconds first_pause{500};
  static constexpr std::chrono::milliseconds longest_pause{2'000};

  enum class Priority {
    urgent,   ///< waits for nothing
    normal,   ///< waits for other handshakes, and for the pause after a timeout
    optional  ///< an open connection can serve too, so it also leaves time to other clients
  };

  /// Returns null if the handshake must wait.
  [[nodiscard]] Permit try_begin(Priority priority, Clock::time_point now);
  void note_timeout(Clock::time_point now);
  void note_success(Clock::time_point began, Clock::time_point now);

 private:
  Mutex mutex_;
  unsigned running_ MCL_GUARDED_BY(mutex_) = 0;
  std::chrono::milliseconds pause_ MCL_GUARDED_BY(mutex_) = first_pause;  // the next one, at most
  Clock::time_point paused_until_ MCL_GUARDED_BY(mutex_){};
  Clock::time_point next_optional_ MCL_GUARDED_BY(mutex_){};
};

}  // namespace memcachedlock::detail
