#include "acquire/thread_driver.hpp"

#include <algorithm>
#include <utility>

#include "platform/scheduler.hpp"

namespace memcachedlock::detail {

using std::chrono::nanoseconds;

ThreadWait::ThreadWait(std::optional<nanoseconds> limit, std::stop_token stop)
    : how_(limit == nanoseconds(0) || Scheduler::is_background() ? Waiting::nothing
                                                                 : Waiting::thread),
      stop_(std::move(stop)) {
  if (how_ == Waiting::nothing) limit = nanoseconds(0);
  if (limit) deadline_ = Clock::now() + *limit;
}

std::optional<nanoseconds> ThreadWait::left() const {
  if (!deadline_) return std::nullopt;
  return std::max<nanoseconds>(*deadline_ - Clock::now(), {});
}

void ThreadWait::pause_until(Clock::time_point until) {
  waker_.wait_until(std::min(until, deadline_.value_or(until)));
}

}  // namespace memcachedlock::detail
