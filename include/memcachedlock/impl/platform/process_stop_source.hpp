// Stop sources for what only this process has, such as a held lock.
#pragma once

#include <list>
#include <stop_token>

namespace memcachedlock::detail {

/// A std::stop_source for something that only this process has. A forked child does not have it, so
/// its copy is stopped within a second after the parent has ended, as by daemon(). That is not done
/// before, because a callback that writes to a pipe would reach the parent, which still has it.
///
/// The copy is not stopped if the parent had threads of its own besides the one that forked. Their
/// callbacks are on stacks that the child gives to its next threads, and may wait for what they had
/// locked.
class ProcessStopSource {
 public:
  explicit ProcessStopSource(const std::stop_source& source = {});
  ~ProcessStopSource();
  ProcessStopSource(const ProcessStopSource&) = delete;
  ProcessStopSource& operator=(const ProcessStopSource&) = delete;
  [[nodiscard]] const std::stop_source& source() const noexcept { return registration_->source; }

 private:
  friend struct ProcessStops;
  struct Registration {
    std::stop_source source;
    unsigned generation;  ///< of the process that owns the source, or has stopped it
  };
  const std::list<Registration>::iterator registration_;
};

/// A token that is stopped already, for a forked child that asks about what only its parent has.
[[nodiscard]] inline std::stop_token stopped_token() {
  std::stop_source gone;
  gone.request_stop();
  return gone.get_token();
}

}  // namespace memcachedlock::detail
