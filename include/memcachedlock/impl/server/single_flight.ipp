#include "single_flight.hpp"

#include <utility>

#include "../platform/clock.hpp"
#include "../platform/process.hpp"
#include "../platform/thread_guards.hpp"

namespace memcachedlock::detail {

SingleFlight::SingleFlight(std::string server, const ClientOptions& options)
    : server_name_(std::move(server)),
      max_wait_for_other_thread_(2 * (options.connect_timeout + options.operation_timeout)) {}

bool SingleFlight::run(const std::string& key, const std::function<void()>& check_server) {
  const NoCancellation no_cancellation;
  const std::shared_ptr<Call> call = begin_or_await_call(key);
  if (!call) return false;
  struct CallGuard {
    SingleFlight& owner;
    Call& guarded_call;
    Call outcome = {};
    // The application's observer callback may call fork() while `check_server` runs. The child must
    // then not touch the mutex that it inherited.
    unsigned process_generation_at_start = process_generation();
    ~CallGuard() {
      if (process_generation_at_start == process_generation())
        owner.end_call(guarded_call, std::move(outcome));
    }
  } guard{*this, *call};
  try {
    check_server();
    return guard.outcome.has_succeeded = true;
  } catch (const Unavailable& error) {
    if (error.server() == server_name_) guard.outcome.unavailable_error = SharedFailure::of(error);
    throw;
  }
}

std::shared_ptr<SingleFlight::Call> SingleFlight::begin_or_await_call(const std::string& key) {
  const MutexLock lock(mutex_);
  while (const std::shared_ptr<const Call> other_call = current_call_) {
    // If this thread is already checking the server further up its stack, waiting would deadlock,
    // so let the nested call proceed.
    if (other_call->thread == std::this_thread::get_id()) return std::make_shared<Call>();
    const auto deadline = Clock::now() + max_wait_for_other_thread_;
    while (current_call_ == other_call && Clock::now() < deadline)
      call_ended_.wait_until(mutex_, deadline);
    if (current_call_ == other_call) break;
    if (other_call->has_succeeded) return nullptr;
    if (other_call->unavailable_error) other_call->unavailable_error->throw_error(key);
  }
  // This thread may be replacing one that took too long. Wake the threads that are waiting for that
  // one, so that they wait for this thread instead.
  call_ended_.notify_all();
  return current_call_ = std::make_shared<Call>();
}

void SingleFlight::end_call(Call& call, Call outcome) noexcept {
  const MutexLock lock(mutex_);
  call = std::move(outcome);
  if (current_call_.get() != &call) return;
  current_call_.reset();
  call_ended_.notify_all();
}

}  // namespace memcachedlock::detail
