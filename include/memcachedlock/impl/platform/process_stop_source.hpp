// Stop sources for resources that a forked child does not inherit, such as a held lock.
#pragma once

#include <list>
#include <stop_token>

namespace memcachedlock::detail {

/// A std::stop_source that signals the loss of a resource that only this process owns. A forked
/// child has a copy of the source, on which the library requests a stop within a second after the
/// parent exits (as it does in daemon()). The stop is not requested earlier, because a stop
/// callback that writes to a pipe would reach the parent, which still owns the resource.
///
/// The child's copy is never stopped if the parent had application threads other than the one that
/// forked. Their stop callbacks live on stacks that the child reuses for new threads, and may block
/// on mutexes that those threads held.
class ProcessStopSource {
 public:
  explicit ProcessStopSource(const std::stop_source& source = {});
  ~ProcessStopSource();
  ProcessStopSource(const ProcessStopSource&) = delete;
  ProcessStopSource& operator=(const ProcessStopSource&) = delete;
  [[nodiscard]] const std::stop_source& source() const noexcept { return registration_->source; }

 private:
  friend struct StopSourceRegistry;
  struct Registration {
    std::stop_source source;
    /// The process_generation() of the process that created the source, or of the forked child that
    /// has stopped its copy.
    unsigned generation;
  };
  const std::list<Registration>::iterator registration_;
};

/// Returns an already stopped token, for a forked child that asks about its parent's resource.
[[nodiscard]] inline std::stop_token stopped_token() {
  std::stop_source source;
  source.request_stop();
  return source.get_token();
}

}  // namespace memcachedlock::detail
