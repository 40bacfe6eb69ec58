// Rate-limits one client's TLS handshakes and SASL authentications with one server.
#pragma once

#include <chrono>
#include <memory>
#include <vector>

#include "../platform/clock.hpp"
#include "../platform/mutex.hpp"

namespace memcachedlock::detail {

/// The server pays for a handshake even if the client has timed out, so clients that retry at once
/// can keep it too busy to complete any handshake in time. A client therefore runs one handshake at
/// a time and applies exponential backoff with jitter after it has abandoned one. A connection pool
/// that already has a connection waits eight times the duration of the last handshake before it
/// opens another. The lease renewal thread never waits, so that holders can reclaim their locks
/// first after a server restart.
///
/// Thread-safe.
class HandshakeThrottle {
  struct ReleasePermit {
    void operator()(HandshakeThrottle* throttle) const noexcept;
  };

 public:
  /// Permission to run one handshake. Destroy it when the handshake is over.
  using Permit = std::unique_ptr<HandshakeThrottle, ReleasePermit>;

  static constexpr std::chrono::milliseconds initial_backoff_window{500};
  static constexpr std::chrono::milliseconds max_backoff_window{2'000};

  enum class Priority {
    urgent,   ///< Never waits.
    normal,   ///< Waits for other handshakes and for the backoff after a timeout.
    optional  ///< Like `normal`, but also waits after a successful handshake.
  };

  /// A listener is notified when a handshake has ended, so that it can wake a thread that waits for
  /// a permit.
  class Listener {
   public:
    virtual void on_handshake_end() noexcept = 0;

   protected:
    ~Listener() = default;
  };
  void add_listener(Listener& listener);
  void remove_listener(Listener& listener) noexcept;

  /// Returns when the delays for this priority end. A handshake in flight may take longer.
  [[nodiscard]] Clock::time_point earliest_begin(Priority priority);
  /// Returns null if the handshake must wait.
  [[nodiscard]] Permit try_begin(Priority priority, Clock::time_point now);
  void note_timeout(Clock::time_point now);
  void note_success(Clock::time_point start_time, Clock::time_point now);

 private:
  // Listeners run without `mutex_`, because they call try_begin() under their own mutexes.
  Mutex listeners_mutex_;
  std::vector<Listener*> listeners_ MCL_GUARDED_BY(listeners_mutex_);
  Mutex mutex_;
  unsigned handshakes_in_flight_ MCL_GUARDED_BY(mutex_) = 0;
  // The upper bound of the next random backoff.
  std::chrono::milliseconds backoff_window_ MCL_GUARDED_BY(mutex_) = initial_backoff_window;
  Clock::time_point backoff_until_ MCL_GUARDED_BY(mutex_){};
  Clock::time_point next_optional_handshake_at_ MCL_GUARDED_BY(mutex_){};
};

}  // namespace memcachedlock::detail
