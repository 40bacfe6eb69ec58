#include "base/name_lookup.hpp"

#include <resolv.h>

#include <atomic>
#include <chrono>
#include <ctime>
#include <new>

#include "base/clock.hpp"
#include "base/mutex.hpp"

namespace memcachedlock::detail {

namespace {

constinit Mutex none_during_a_fork;
std::atomic<int> running{0};
std::atomic<Clock::rep> last_began{0};

/// A thread with a resolver state takes the resolver's lock as it ends. So does every later thread
/// on the same stack, because glibc keeps the state there and never clears it.
void discard_resolver_state() noexcept {
#ifdef __GLIBC__
  if (_res.nscount == 0) return;  // there is none, and its socket would be descriptor 0
  res_nclose(&_res);
  _res = {};
#endif
}

}  // namespace

NameLookup::NameLookup() {
  const MutexLock lock(none_during_a_fork);
  last_began = Clock::now().time_since_epoch().count();
  ++running;
}

NameLookup::~NameLookup() {
  discard_resolver_state();
  --running;
}

void NameLookup::pause_all() noexcept MCL_NO_ANALYSIS {
  none_during_a_fork.lock();
  using std::chrono::milliseconds;
  constexpr Clock::duration longest = milliseconds(300);
  constexpr timespec pause{0, 1'000'000};
  while (running > 0 && Clock::now().time_since_epoch().count() - last_began < longest.count()) {
    nanosleep(&pause, nullptr);
  }
}

void NameLookup::go_on() noexcept MCL_NO_ANALYSIS { none_during_a_fork.unlock(); }

void NameLookup::forget_all() noexcept {
  new (&none_during_a_fork) Mutex;
  running = 0;
}

}  // namespace memcachedlock::detail
