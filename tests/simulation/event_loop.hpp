// The operations behind the functions for Asio, with futures in place of an event loop.
#pragma once

#include <chrono>
#include <exception>
#include <future>
#include <memcachedlock/detail/event_loop/async_acquire.hpp>
#include <memory>
#include <optional>

namespace event_loop {

using memcachedlock::detail::LockRef;
using Limit = std::optional<std::chrono::nanoseconds>;

/// An operation that has been started, and its future result.
template <class Operation, class Result>
class Started {
 public:
  template <class... Arguments>
  explicit Started(LockRef lock, const Arguments&... arguments) {
    const auto promise = std::make_shared<std::promise<Result>>();
    result_ = promise->get_future();
    operation_ = std::make_unique<Operation>(
        lock, arguments..., [promise](const std::exception_ptr& error, Result result) {
          if (error) return promise->set_exception(error);
          promise->set_value(result);
        });
    operation_->start();
  }

  /// Waits for the result, and returns or throws it.
  Result get() { return result_.get(); }
  [[nodiscard]] Operation& operation() const { return *operation_; }

 private:
  std::future<Result> result_;
  std::unique_ptr<Operation> operation_;
};

using Acquire = Started<memcachedlock::detail::AsyncAcquire, bool>;
using Extend = Started<memcachedlock::detail::AsyncExtend, bool>;
using Release = Started<memcachedlock::detail::AsyncRelease, memcachedlock::Release>;

inline Acquire acquire(LockRef lock, Limit limit = {}) { return Acquire(lock, limit); }
inline Extend extend(LockRef lock) { return Extend(lock); }
inline Release release(LockRef lock) { return Release(lock); }

}  // namespace event_loop
