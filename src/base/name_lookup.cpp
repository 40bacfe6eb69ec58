#include "base/name_lookup.hpp"

#include <resolv.h>

#include <chrono>
#include <ctime>
#include <new>
#include <utility>

#include "base/clock.hpp"
#include "base/kept_over_fork.hpp"
#include "base/mutex.hpp"

namespace memcachedlock::detail {

struct NameLookup::Running {
  res_state resolver = &_res;
  Clock::time_point began;
  Running* earlier = nullptr;
};

namespace {

constinit Mutex none_during_a_fork;
constinit NameLookup::Running* latest_lookup MCL_GUARDED_BY(kept_over_fork) = nullptr;

bool is_worth_waiting() noexcept {
  constexpr std::chrono::milliseconds longest{300};
  const auto now = Clock::now();
  const MutexLock lock(kept_over_fork);
  return latest_lookup != nullptr && now - latest_lookup->began < longest;
}

}  // namespace

NameLookup::NameLookup() : running_(std::make_unique<Running>()) {
  const MutexLock no_fork(none_during_a_fork);
  running_->began = Clock::now();
  const MutexLock lock(kept_over_fork);
  running_->earlier = std::exchange(latest_lookup, running_.get());
}

NameLookup::~NameLookup() {
#ifdef __GLIBC__
  if (_res.nscount > 0) res_nclose(&_res);  // the socket of an unused resolver is descriptor 0
#endif
  _res = {};
  const MutexLock lock(kept_over_fork);
  Running** link = &latest_lookup;
  while (*link != running_.get()) link = &(*link)->earlier;
  *link = running_->earlier;
}

void NameLookup::pause_all() noexcept MCL_NO_ANALYSIS {
  none_during_a_fork.lock();
  constexpr timespec pause{0, 1'000'000};
  while (is_worth_waiting()) nanosleep(&pause, nullptr);
}

void NameLookup::go_on() noexcept MCL_NO_ANALYSIS { none_during_a_fork.unlock(); }

void NameLookup::forget_all() noexcept {
  const MutexLock lock(kept_over_fork);
  // Their sockets stay open, because a thread may have closed one just before the fork.
  for (; latest_lookup != nullptr; latest_lookup = latest_lookup->earlier) {
    *latest_lookup->resolver = {};
  }
}

void NameLookup::go_on_in_copy() noexcept { new (&none_during_a_fork) Mutex; }

}  // namespace memcachedlock::detail
