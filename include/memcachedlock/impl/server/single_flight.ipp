#include "single_flight.hpp"

#include <utility>

#include "../platform/clock.hpp"
#include "../platform/process.hpp"
#include "../platform/thread_guards.hpp"

namespace memcachedlock::detail {

SingleFlight::SingleFlight(std::string server, const ClientOptions& options)
    : server_name_(std::move(server)),
      max_wait_for_other_thread_(2 * (options.connect_timeout + options.operation_timeout)) {}

bool SingleFlight::run(const std::string& key, const std::function<void()>& check_server,
                       Clock::time_point not_before) {
  const NoCancellation no_cancellation;
  const std::shared_ptr<Call> call = begin_or_await_call(key, not_before);
  if (!call) return false;
  struct CallGuard {
    SingleFlight& owner;
    Call& guarded_call;
    Outcome outcome = {};
    // The application's observer callback may call fork() while `check_server` runs. The child must
    // then not touch the mutex that it inherited.
    unsigned process_generation_at_start = process_generation();
    ~CallGuard() {
      if (process_generation_at_start != process_generation()) return;
      const MutexLock lock(owner.mutex_);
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

std::shared_ptr<SingleFlight::Call> SingleFlight::begin_or_await_call(
    const std::string& key, Clock::time_point not_before) {
  const MutexLock lock(mutex_);
  while (current_call_ && current_call_->began >= not_before) {
    const std::shared_ptr<Call> other = current_call_;
    // If this thread is already checking the server further up its stack, waiting would deadlock,
    // so let the nested call proceed.
    if (other->thread == std::this_thread::get_id()) return std::make_shared<Call>();

    const auto deadline = Clock::now() + max_wait_for_other_thread_;
    while (!other->outcome && Clock::now() < deadline) other->ended.wait_until(mutex_, deadline);
    // The threads that wait for a call that takes too long then wait for its replacement.
    if (!other->outcome) end_call(*other, {});
    if (other->outcome->has_succeeded) return nullptr;
    if (other->outcome->unavailable_error) other->outcome->unavailable_error->throw_error(key);
  }
  return current_call_ = std::make_shared<Call>();
}

void SingleFlight::end_call(Call& call, Outcome outcome) noexcept {
  call.outcome = std::move(outcome);
  call.ended.notify_all();
  if (current_call_.get() == &call) current_call_.reset();
}

}  // namespace memcachedlock::detail
