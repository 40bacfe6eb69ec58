#include "fork_gate.hpp"

#include <atomic>
#include <chrono>
#include <ctime>
#include <new>

#include "clock.hpp"
#include "mutex.hpp"

namespace memcachedlock::detail {

namespace {

constinit Mutex fork_gate_mutex;
std::atomic<int> fork_blocker_count{0};
constinit std::atomic<Clock::time_point> last_blocker_created_at{};

}  // namespace

ForkBlocker::ForkBlocker() noexcept {
  const MutexLock lock(fork_gate_mutex);
  last_blocker_created_at = Clock::now();
  ++fork_blocker_count;
}

ForkBlocker::~ForkBlocker() { --fork_blocker_count; }

// pause_all() leaves the mutex locked, and resume_all() unlocks it. It is safe to disable clang's
// thread-safety analysis for them, because the fork handlers call them as a pair from one thread.
void ForkBlocker::pause_all() noexcept MCL_NO_ANALYSIS {
  fork_gate_mutex.lock();
  constexpr std::chrono::milliseconds max_wait{300};
  constexpr timespec poll_interval{0, 1'000'000};
  while (fork_blocker_count > 0 && Clock::now() < last_blocker_created_at.load() + max_wait) {
    nanosleep(&poll_interval, nullptr);
  }
}

void ForkBlocker::resume_all() noexcept MCL_NO_ANALYSIS { fork_gate_mutex.unlock(); }

/// A thread of the parent may have held the mutex, so a new one is constructed in its place. This
/// and process_generation() rely on a mutex being plain memory.
void ForkBlocker::reset_in_child() noexcept {
  new (&fork_gate_mutex) Mutex;
  fork_blocker_count = 0;
}

}  // namespace memcachedlock::detail
