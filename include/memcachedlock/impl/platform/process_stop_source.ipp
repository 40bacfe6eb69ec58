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
struct ProcessStops {
  /// The registry is never destroyed, because locks may still be in use during static destruction.
  /// It is created without a mutex, because a forked child could inherit one in the locked state.
  static ProcessStops& instance() {
    static constinit std::atomic<ProcessStops*> singleton{nullptr};
    if (ProcessStops* const all = singleton.load()) return *all;
    auto fresh = std::make_unique<ProcessStops>();
    ProcessStops* existing = nullptr;
    if (!singleton.compare_exchange_strong(existing, fresh.get())) return *existing;
    pthread_atfork(before_fork, nullptr, in_child);
    return *fresh.release();
  }

  static void before_fork() {
    const ErrnoSaver errno_saver;
    ProcessStops& stops = instance();
    stops.parent = getpid();
    stops.notifies_child = stops.any() && !Scheduler::is_background() && has_only_library_threads();
  }
  static void in_child() {
    if (!instance().notifies_child) return;
    try {
      constexpr std::chrono::milliseconds time_for_exec{200};
      Scheduler::for_callbacks().schedule(std::make_shared<NotifyChild>(instance().parent),
                                          NotifyChild::after(time_for_exec));
    } catch (const std::exception&) {
      // Without a thread or memory, the child's sources are simply not stopped.
    }
  }
  /// Returns whether all other threads belong to the library. The link count of /proc/self/task is
  /// the number of threads plus two.
  static bool has_only_library_threads() {
    struct stat tasks {};
    return stat("/proc/self/task", &tasks) == 0 && tasks.st_nlink <= 3 + Scheduler::count();
  }

  /// Runs in a forked child. Polls until the parent has exited, then stops the inherited sources.
  struct NotifyChild final : Scheduler::Task {
    explicit NotifyChild(pid_t parent_pid) : parent(parent_pid) {}
    static Scheduler::Times after(std::chrono::milliseconds pause) {
      return Scheduler::Times::at(Clock::now() + pause);
    }
    std::optional<Scheduler::Times> run(std::chrono::milliseconds /*limit*/) override {
      // getppid() returns 0 if the parent is in another PID namespace, where its exit is invisible.
      if (const pid_t now = getppid(); now == parent || now == 0) return after(max_sleep);
      while (auto source = instance().take_inherited()) source->request_stop();
      return std::nullopt;
    }
    const pid_t parent;
  };
  std::optional<std::stop_source> take_inherited() {
    const MutexLock lock(atfork_mutex);
    const auto found = std::find_if(all.begin(), all.end(), [](const auto& registration) {
      return registration.generation != process_generation();
    });
    if (found == all.end()) return std::nullopt;
    found->generation = process_generation();
    return found->source;
  }

  bool any() const {
    const MutexLock lock(atfork_mutex);
    return !all.empty();
  }

  std::list<ProcessStopSource::Registration> all MCL_GUARDED_BY(atfork_mutex);
  // The process that performed the most recent fork.
  pid_t parent = 0;
  // Whether the child of that fork must run NotifyChild.
  bool notifies_child = false;
};

ProcessStopSource::ProcessStopSource(const std::stop_source& source)
    : registration_([&] {
        ProcessStops& stops = ProcessStops::instance();
        std::list<Registration> fresh{{source, process_generation()}};
        const auto registration = fresh.begin();
        const MutexLock lock(atfork_mutex);
        stops.all.splice(stops.all.end(), fresh);
        return registration;
      }()) {}

ProcessStopSource::~ProcessStopSource() {
  ProcessStops& stops = ProcessStops::instance();
  std::list<Registration> discarded;
  const MutexLock lock(atfork_mutex);
  discarded.splice(discarded.end(), stops.all, registration_);
}

}  // namespace memcachedlock::detail
