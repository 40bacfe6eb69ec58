// LockedFunction: a type for a wrapped function that a header can name.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <cstddef>
#include <functional>
#include <stop_token>
#include <type_traits>
#include <utility>

#include "memcachedlock/with_lock.hpp"

namespace memcachedlock {

namespace detail {

/// A reference to the result of a function that returns a value would dangle.
template <class Wrapper, class Result, class... Args>
concept FitsSignature = std::is_invocable_r_v<Result, Wrapper, Args...> &&
    (!std::is_reference_v<Result> || std::is_reference_v<std::invoke_result_t<Wrapper, Args...>>);

}  // namespace detail

/// Keeps the result of with_lock(), with_rlock() or with_zlock(), such as a member of a class.
/// @code
/// memcachedlock::LockedFunction<int(const std::string&)> count =
///     memcachedlock::with_zlock<Conflict>(key_fn, std::bind_front(&Pages::add_hit, this));
/// @endcode
/// It behaves like a std::function, but also has with_stop(), with_deadline() and try_call() of
/// Locked. Several threads may call it at the same time if the wrapped function allows that.
/// @tparam Result What a call returns.
/// @tparam Args The parameters of a call. A Lease is none of them, because the wrapper supplies it.
template <class Result, class... Args>
class LockedFunction<Result(Args...)> {
 public:
  /// Makes an empty function, whose calls throw std::bad_function_call.
  LockedFunction() noexcept = default;
  /// Makes an empty function.
  explicit(false) LockedFunction(std::nullptr_t /*none*/) noexcept {}
  /// Keeps a wrapper, with the stop token and the deadline that it has.
  template <class Runner, class KeyFn, class F>
  requires detail::FitsSignature < Locked<Runner, KeyFn, F>
  &, Result,
      Args... > explicit(false) LockedFunction(Locked<Runner, KeyFn, F> wrapper)
      : limits_(wrapper.limits_) {
    call_ = [own = std::move(wrapper)](const detail::CallLimits& limits,
                                       Args&&... args) mutable -> Result {
      return static_cast<Result>(own.run(limits, own.callable_, std::forward<Args>(args)...));
    };
  }

  /// Returns whether it has a function.
  explicit operator bool() const noexcept { return call_ != nullptr; }
  /// Returns whether `function` is empty.
  friend bool operator==(const LockedFunction& function, std::nullptr_t /*none*/) noexcept {
    return !function;
  }

  /// Calls the wrapped function under the lock. Throws what with_lock() describes.
  Result operator()(Args... args) const { return call_(limits_, std::forward<Args>(args)...); }

  /// Calls the wrapped function only if its lock is free: see Locked::try_call().
  [[nodiscard]] typename detail::Tried<Result>::type try_call(Args... args) const {
    return detail::try_call<Result>(limits_, [&](const detail::CallLimits& limits) -> Result {
      return call_(limits, std::forward<Args>(args)...);
    });
  }

  /// Returns a function whose waits end at `stop`, and that refers to this object: see
  /// Locked::with_stop().
  [[nodiscard]] LockedFunction with_stop(std::stop_token stop) const& {
    return view().with_stop(std::move(stop));
  }
  /// The same for a temporary, which is moved into the result.
  [[nodiscard]] LockedFunction with_stop(std::stop_token stop) && {
    limits_.stop = std::move(stop);
    return std::move(*this);
  }

  /// Returns a function whose waits end at `time`, and that refers to this object: see
  /// Locked::with_deadline().
  template <class Clock, class Duration>
  [[nodiscard]] LockedFunction with_deadline(
      const std::chrono::time_point<Clock, Duration>& time) const& {
    return view().with_deadline(time);
  }
  /// The same for a temporary, which is moved into the result.
  template <class Clock, class Duration>
  [[nodiscard]] LockedFunction with_deadline(
      const std::chrono::time_point<Clock, Duration>& time) && {
    limits_ = limits_.with(time);
    return std::move(*this);
  }

 private:
  /// A copy would allocate memory for each call, and would not share the state of the function.
  [[nodiscard]] LockedFunction view() const {
    LockedFunction same;
    same.limits_ = limits_;
    if (call_) same.call_ = std::cref(call_);
    return same;
  }

  detail::CallLimits limits_;
  std::function<Result(const detail::CallLimits&, Args&&...)> call_;
};

}  // namespace memcachedlock
