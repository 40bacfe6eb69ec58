// The last error about differing server lists, for all keys of a client.
#pragma once

#include <memory>
#include <string>

#include "../base/failure.hpp"
#include "../platform/clock.hpp"
#include "../platform/kept_over_fork.hpp"

namespace memcachedlock::detail {

/// For a second after a ServersDiffer, every key of the client gets the same error without a
/// request. Thread safe.
class Disagreement {
 public:
  /// Keeps the failure, and throws it for this key.
  [[noreturn]] void raise(const SharedFailure& failure, const std::string& key);
  /// Throws the last failure for this key too, if it is less than a second old.
  void raise_if_recent(const std::string& key) const;
  /// Whether there was a failure since the last clear().
  [[nodiscard]] bool is_open() const;
  void clear();

 private:
  std::shared_ptr<const SharedFailure> failure_ MCL_GUARDED_BY(kept_over_fork);
  Clock::time_point recent_until_ MCL_GUARDED_BY(kept_over_fork){};
};

}  // namespace memcachedlock::detail
