// The events that observers get about one acquire.
#pragma once

#include <cstdint>
#include <string_view>

#include "memcachedlock/detail/hold.hpp"
#include "memcachedlock/observer.hpp"
#include "platform/clock.hpp"
#include "waiting/lock_spec.hpp"

namespace memcachedlock::detail {

/// Reports at most once that an acquire waits, and if so, also how it ended.
class AcquireEvents {
 public:
  /// Keeps references to both, which may change.
  AcquireEvents(const LockAt& lock, const Hold& hold) : lock_(lock), hold_(hold) {}

  [[nodiscard]] Clock::time_point started() const noexcept { return started_; }
  [[nodiscard]] bool is_contended() const noexcept { return is_contended_; }
  void notify_contended();
  void notify_end(EventKind kind, std::string_view detail = {}, GiveUp reason = GiveUp::none);
  void notify_given_up(GiveUp reason) {
    notify_end(EventKind::given_up, to_string(reason), reason);
  }
  /// Reports that the server did not answer, or not as it should. This does not end the acquire,
  /// which may go on without the lock.
  void report_error(EventKind kind, std::string_view detail);

 private:
  void notify(Event event) const;
  /// For Event::wait.
  [[nodiscard]] std::uint64_t wait_number() const noexcept;

  const LockAt& lock_;
  /// Belongs to the lock object. Don't read it for an acquire that was given up, because the object
  /// may be gone.
  const Hold& hold_;
  const Clock::time_point started_ = Clock::now();
  bool is_contended_ = false;
};

}  // namespace memcachedlock::detail
