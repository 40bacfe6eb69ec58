// LockedFunction: a type for a wrapped function that a header can name.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <cstddef>
#include <functional>
#include <memory>
#include <stop_token>
#include <type_traits>
#include <utility>

#include "memcachedlock/with_lock.hpp"

namespace memcachedlock {

/// Keeps the result of with_lock(), with_rlock() or with_zlock(), such as a member of a class.
/// @code
/// memcachedlock::LockedFunction<int(const std::string&)> count =
///     memcachedlock::with_zlock<Conflict>(key_fn, std::bind_front(&Pages::add_hit, this));
/// @endcode
/// It behaves like a std::function, but also has with_stop(), with_deadline() and try_call() of
/// Locked. The wrapped function must be copyable. Several threads may call it at the same time if
/// the wrapped function allows that.
/// @tparam Result What a call returns. A value is made under the outermost lock, also from a
///   reference that the wrapped function returns. If `Result` is a reference, the caller and
///   try_call() use its object without the lock.
/// @tparam Args The parameters of a call. A Lease is none of them, because the wrapper supplies it.
template <class Result, class... Args>
class LockedFunction<Result(Args...)> {
 public:
  /// Makes an empty function, whose calls throw std::bad_function_call.
  LockedFunction() noexcept = default;
  /// Makes an empty function.
  explicit(false) LockedFunction(std::nullptr_t /*none*/) noexcept {}
  /// Keeps a copy of a wrapper, with the stop token and the deadline that it has.
  template <class Runner, class KeyFn, class F>
  // NOLINTNEXTLINE(performance-unnecessary-value-param): its parts are moved if it owns them.
  explicit(false) LockedFunction(Locked<Runner, KeyFn, F> wrapper) : limits_(wrapper.limits_) {
    // The result of Locked::with_stop() only refers to its parts.
    using Own = Locked<std::decay_t<Runner>, std::decay_t<KeyFn>, std::decay_t<F>>;
    if constexpr (detail::CheckedSignature<std::decay_t<F>, Result, Args...>::fits) {
      Own own(std::forward<Runner>(wrapper.runner_), std::forward<KeyFn>(wrapper.key_fn_),
              std::forward<F>(wrapper.callable_));
      call_ =
          std::make_shared<const Call>([own = std::move(own)](const detail::CallLimits& limits,
                                                              Args&&... args) mutable -> Result {
            return own.template run<Result>(limits, own.callable_, std::forward<Args>(args)...);
          });
    }
  }
  /// Copies the wrapped function.
  LockedFunction(const LockedFunction& other)
      : limits_(other.limits_),
        call_(other ? std::make_shared<const Call>(*other.call_) : nullptr) {}
  /// Copies the wrapped function.
  LockedFunction& operator=(const LockedFunction& other) {
    if (this != &other) *this = LockedFunction(other);
    return *this;
  }
  /// Takes the function of `other`, which is empty afterwards.
  LockedFunction(LockedFunction&& other) noexcept = default;
  /// Takes the function of `other`, which is empty afterwards.
  LockedFunction& operator=(LockedFunction&& other) noexcept = default;
  ~LockedFunction() = default;

  /// Returns whether it has a function.
  explicit operator bool() const noexcept { return call_ != nullptr; }
  /// Returns whether `function` is empty.
  friend bool operator==(const LockedFunction& function, std::nullptr_t /*none*/) noexcept {
    return !function;
  }

  /// Calls the wrapped function under the lock. Throws what with_lock() describes.
  Result operator()(Args... args) const { return call()(limits_, std::forward<Args>(args)...); }

  /// Calls the wrapped function only if its lock is free: see Locked::try_call().
  [[nodiscard]] typename detail::Tried<Result>::type try_call(Args... args) const {
    return detail::try_call<Result>(limits_, [&](const detail::CallLimits& limits) -> Result {
      return call()(limits, std::forward<Args>(args)...);
    });
  }

  /// Returns a function whose waits end at `stop`: see Locked::with_stop().
  ///
  /// The result shares the wrapped function with this object, and may outlive it.
  [[nodiscard]] LockedFunction with_stop(std::stop_token stop) const {
    return {limits_.with(std::move(stop)), call_};
  }
  /// Returns a function whose waits end at `time`: see Locked::with_deadline(). Otherwise like
  /// with_stop().
  template <class Clock, class Duration>
  [[nodiscard]] LockedFunction with_deadline(
      const std::chrono::time_point<Clock, Duration>& time) const {
    return {limits_.with(time), call_};
  }

 private:
  using Call = std::function<Result(const detail::CallLimits&, Args&&...)>;

  LockedFunction(detail::CallLimits limits, std::shared_ptr<const Call> call)
      : limits_(std::move(limits)), call_(std::move(call)) {}

  [[nodiscard]] const Call& call() const {
    if (!call_) throw std::bad_function_call();
    return *call_;
  }

  detail::CallLimits limits_;
  std::shared_ptr<const Call> call_;
};

}  // namespace memcachedlock
