// The signal that reports the loss of a lock.
#pragma once

#include <optional>
#include <stop_token>
#include <vector>

#include "../platform/mutex.hpp"
#include "../platform/process_stop_source.hpp"

namespace memcachedlock::detail {

/// Reports one loss by std::stop_token and std::stop_source. A loss is final: a token that is asked
/// for afterwards is already stopped.
///
/// Thread safe.
class LossSignal {
 public:
  /// Returns a token that fire() stops. It is already stopped if the first call says `is_lost`.
  [[nodiscard]] std::stop_token token(bool is_lost);
  [[nodiscard]] bool has_token() const;
  [[nodiscard]] bool has_fired() const;
  /// Makes fire() stop `source` too. Stops it at once if the loss was already reported.
  void add(const std::stop_source& source);
  /// Reports the loss, with no mutex locked during callbacks. False if it was already reported.
  bool fire();
  /// Whether the calling thread runs a callback of fire().
  [[nodiscard]] bool is_reporting() const noexcept;

 private:
  mutable Mutex mutex_;
  std::optional<ProcessStopSource> stop_ MCL_GUARDED_BY(mutex_);
  std::vector<std::stop_source> others_ MCL_GUARDED_BY(mutex_);
  bool has_fired_ MCL_GUARDED_BY(mutex_) = false;
};

}  // namespace memcachedlock::detail
