#include "thread_driver.hpp"

#include <utility>

namespace memcachedlock::detail {

using std::chrono::nanoseconds;

ThreadDriver::ThreadDriver(std::optional<nanoseconds> limit, std::stop_token stop)
    : wait_{WaitMode::thread, std::nullopt, [this] { waker_.wake(); }, {}},
      stop_(std::move(stop)),
      on_stop_(stop_, wait_.wake) {
  if (Scheduler::is_background()) limit = nanoseconds(0);
  if (limit == nanoseconds(0)) wait_.mode = WaitMode::no_wait;
  if (limit) wait_.deadline = Clock::now() + *limit;
}

void ThreadDriver::run(Operation& operation) {
  while (const auto next_step = operation.step(stop_.stop_requested())) {
    waker_.wait_until(next_step->due, next_step->socket);
  }
}

}  // namespace memcachedlock::detail
