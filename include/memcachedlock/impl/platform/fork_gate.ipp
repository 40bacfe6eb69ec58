#include "fork_gate.hpp"

#include <atomic>
#include <chrono>
#include <ctime>
#include <new>

#include "clock.hpp"
#include "mutex.hpp"

namespace memcachedlock::detail {

namespace {

constinit Mutex none_during_a_fork;
std::atomic<int> running{0};
std::atomic<Clock::rep> last_began{0};

}  // namespace

ForkBlocker::ForkBlocker() noexcept {
  const MutexLock lock(none_during_a_fork);
  last_began = Clock::now().time_since_epoch().count();
  ++running;
}

ForkBlocker::~ForkBlocker() { --running; }

// pause_all() leaves the mutex locked, and resume_all() unlocks it. Skipping the analysis is safe
// because the fork handlers call them as a pair from one thread.
void ForkBlocker::pause_all() noexcept MCL_NO_ANALYSIS {
  none_during_a_fork.lock();
  using std::chrono::milliseconds;
  constexpr Clock::duration longest = milliseconds(300);
  constexpr timespec pause{0, 1'000'000};
  while (running > 0 && Clock::now().time_since_epoch().count() - last_began < longest.count()) {
    nanosleep(&pause, nullptr);
  }
}

void ForkBlocker::resume_all() noexcept MCL_NO_ANALYSIS { none_during_a_fork.unlock(); }

void ForkBlocker::forget_all() noexcept {
  new (&none_during_a_fork) Mutex;
  running = 0;
}

}  // namespace memcachedlock::detail
