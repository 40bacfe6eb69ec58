#include "thread_driver.hpp"

#include <utility>

namespace memcachedlock::detail {

using std::chrono::nanoseconds;

ThreadDriver::ThreadDriver(std::optional<nanoseconds> wait_timeout, std::stop_token stop)
    : wait_{WaitMode::thread, std::nullopt, [this] { waker_.wake(); }, {}},
      stop_token_(std::move(stop)),
      wake_on_stop_request_(stop_token_, wait_.wake) {
  if (Scheduler::is_background()) wait_timeout = nanoseconds(0);
  if (wait_timeout == nanoseconds(0)) wait_.mode = WaitMode::no_wait;
  if (wait_timeout) wait_.deadline = Clock::now() + *wait_timeout;
}

void ThreadDriver::run(Operation& operation) {
  while (const auto next_step = operation.step(stop_token_.stop_requested())) {
    waker_.wait_until(next_step->due, next_step->socket);
  }
}

}  // namespace memcachedlock::detail
