// Stop sources for resources that a forked child does not inherit, such as a held lock.
#pragma once

#include <list>
#include <stop_token>

namespace memcachedlock::detail {

/// A std::stop_source that signals the loss of a resource that only this process owns. A forked
/// child inherits a copy of the source but not the resource. The library requests a stop on that
/// copy within a second after the parent exits, which happens in daemon(), for example. It does not
/// do so while the parent is running, because a stop callback in the child could write to a shared
/// pipe and make the parent believe that it has lost the resource.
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
