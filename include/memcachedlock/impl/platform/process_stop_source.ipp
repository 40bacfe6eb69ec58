#include "process_stop_source.hpp"

#include <pthread.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <chrono>
#include <exception>
#include <memory>
#include <optional>

#include "atfork_mutex.hpp"
#include "process.hpp"
#include "scheduler.hpp"
#include "thread_guards.hpp"

namespace memcachedlock::detail {

/// The registry of all ProcessStopSource objects in this process.
struct StopSourceRegistry {
  /// The registry is never destroyed, because locks may still be in use during static destruction.
  /// It is created without a mutex, because a forked child could inherit one in the locked state.
  static StopSourceRegistry& instance() {
    static constinit std::atomic<StopSourceRegistry*> singleton{nullptr};
    if (StopSourceRegistry* const registry = singleton.load()) return *registry;
    auto new_registry = std::make_unique<StopSourceRegistry>();
    StopSourceRegistry* existing_registry = nullptr;
    if (!singleton.compare_exchange_strong(existing_registry, new_registry.get()))
      return *existing_registry;
    pthread_atfork(before_fork, nullptr, after_fork_in_child);
    return *new_registry.release();
  }

  static void before_fork() {
    const ErrnoSaver errno_saver;
    StopSourceRegistry& registry = instance();
    registry.parent_pid = getpid();
    registry.should_child_stop_sources =
        registry.has_registrations() && !Scheduler::is_background() && has_only_library_threads();
  }
  static void after_fork_in_child() {
    if (!instance().should_child_stop_sources) return;
    try {
      constexpr std::chrono::milliseconds exec_grace_period{200};
      Scheduler::for_callbacks().schedule(
          std::make_shared<StopSourcesAfterParentExit>(instance().parent_pid),
          StopSourcesAfterParentExit::times_after(exec_grace_period));
    } catch (const std::exception&) {
      // No thread could be created or memory ran out, so the inherited sources are never stopped.
    }
  }
  /// Returns whether all other threads belong to the library. The link count of /proc/self/task is
  /// the number of threads plus two, and the calling thread accounts for one more link.
  static bool has_only_library_threads() {
    struct stat task_directory {};
    return stat("/proc/self/task", &task_directory) == 0 &&
           task_directory.st_nlink <= 3 + Scheduler::count();
  }

  /// Runs in a forked child. Polls until the parent has exited, then stops the inherited sources.
  struct StopSourcesAfterParentExit final : Scheduler::Task {
    explicit StopSourcesAfterParentExit(pid_t pid) : parent_pid(pid) {}
    static Scheduler::Times times_after(std::chrono::milliseconds delay) {
      return Scheduler::Times::at(Clock::now() + delay);
    }
    std::optional<Scheduler::Times> run(std::chrono::milliseconds /*limit*/) override {
      // getppid() returns 0 if the parent is in another PID namespace, where its exit is invisible.
      if (const pid_t current_parent_pid = getppid();
          current_parent_pid == parent_pid || current_parent_pid == 0)
        return times_after(max_sleep);
      while (auto source = instance().take_inherited_source()) source->request_stop();
      return std::nullopt;
    }
    const pid_t parent_pid;
  };
  std::optional<std::stop_source> take_inherited_source() {
    const MutexLock lock(atfork_mutex);
    const auto inherited_registration = std::find_if(
        registrations.begin(), registrations.end(),
        [](const auto& registration) { return registration.generation != process_generation(); });
    if (inherited_registration == registrations.end()) return std::nullopt;
    inherited_registration->generation = process_generation();
    return inherited_registration->source;
  }

  bool has_registrations() const {
    const MutexLock lock(atfork_mutex);
    return !registrations.empty();
  }

  std::list<ProcessStopSource::Registration> registrations MCL_GUARDED_BY(atfork_mutex);
  // The process that performed the most recent fork.
  pid_t parent_pid = 0;
  // Whether the child of the most recent fork must stop its inherited sources once the parent
  // exits.
  bool should_child_stop_sources = false;
};

ProcessStopSource::ProcessStopSource(const std::stop_source& source)
    : registration_([&] {
        StopSourceRegistry& registry = StopSourceRegistry::instance();
        std::list<Registration> new_node{{source, process_generation()}};
        const auto registration = new_node.begin();
        const MutexLock lock(atfork_mutex);
        registry.registrations.splice(registry.registrations.end(), new_node);
        return registration;
      }()) {}

ProcessStopSource::~ProcessStopSource() {
  StopSourceRegistry& registry = StopSourceRegistry::instance();
  std::list<Registration> removed_node;
  const MutexLock lock(atfork_mutex);
  removed_node.splice(removed_node.end(), registry.registrations, registration_);
}

}  // namespace memcachedlock::detail
