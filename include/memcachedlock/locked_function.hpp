// LockedFunction: a type-erased wrapped function, for class members and declarations in headers.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <cstddef>
#include <functional>
#include <memory>
#include <stop_token>
#include <type_traits>
#include <utility>

#include "memcachedlock/detail/copyable.hpp"
#include "memcachedlock/with_lock.hpp"

namespace memcachedlock {

/// Stores the result of with_lock(), with_rlock() or with_zlock() in a type that you can name, for
/// example as a class member.
/// @code
/// memcachedlock::LockedFunction<int(const std::string&)> count =
///     memcachedlock::with_zlock<Conflict>(key_fn, std::bind_front(&Pages::add_hit, this));
/// @endcode
/// It behaves like std::function, and also provides with_stop(), with_deadline() and try_call() as
/// Locked does. Copies of the object share a wrapped function that is move-only. (A class with a
/// container of move-only elements must delete its copy constructor to count as such.) Several
/// threads may call the object concurrently if the wrapped function is thread-safe.
///
/// If a member function is overloaded or a template, wrap a lambda such as
/// `[this](const std::string& page) { return add_hit(page); }`. Wrappers ignore default arguments,
/// so declare them on the public function that calls the wrapper.
/// @tparam Result The return type. If `Result` is not a reference, the result is constructed while
///   the outermost lock is still held, even if the wrapped function returns a reference, whereas
///   a std::function would make that copy without the lock. If `Result` is a reference, the caller
///   and try_call() access the referenced object without the lock.
/// @tparam Args The parameter types. Omit the Lease parameter, which the wrapper supplies.
template <class Result, class... Args>
class LockedFunction<Result(Args...)> {
 public:
  /// Constructs an empty function, which throws std::bad_function_call when called.
  LockedFunction() noexcept = default;
  /// Constructs an empty function.
  explicit(false) LockedFunction(std::nullptr_t /*none*/) noexcept {}
  /// Stores a copy of `wrapper`, including its stop token and deadline.
  template <class Runner, class KeyFn, class F>
  // NOLINTNEXTLINE(performance-unnecessary-value-param): its parts are moved if it owns them.
  explicit(false) LockedFunction(Locked<Runner, KeyFn, F> wrapper) : limits_(wrapper.limits_) {
    // The result of Locked::with_stop() holds references, so decay them to get an owning type.
    using Own = Locked<std::decay_t<Runner>, std::decay_t<KeyFn>, std::decay_t<F>>;
    if constexpr (detail::CheckedSignature<std::decay_t<F>, Result, Args...>::fits) {
      Own own(std::forward<Runner>(wrapper.runner_), std::forward<KeyFn>(wrapper.key_fn_),
              std::forward<F>(wrapper.callable_));
      call_ = std::make_shared<const Call>(
          detail::make_copyable([own = std::move(own)](const detail::CallLimits& limits,
                                                       Args&&... args) mutable -> Result {
            return own.template run<Result>(limits, own.callable_, std::forward<Args>(args)...);
          }));
    }
  }
  /// Copies the wrapped function, or shares it if it is move-only.
  LockedFunction(const LockedFunction& other)
      : limits_(other.limits_),
        call_(other ? std::make_shared<const Call>(*other.call_) : nullptr) {}
  /// Copies the wrapped function, or shares it if it is move-only.
  LockedFunction& operator=(const LockedFunction& other) {
    if (this != &other) *this = LockedFunction(other);
    return *this;
  }
  /// Moves the function from `other`, which is left empty.
  LockedFunction(LockedFunction&& other) noexcept = default;
  /// Moves the function from `other`, which is left empty.
  LockedFunction& operator=(LockedFunction&& other) noexcept = default;
  ~LockedFunction() = default;

  /// Returns whether the object stores a function.
  explicit operator bool() const noexcept { return call_ != nullptr; }
  /// Returns whether `function` is empty.
  friend bool operator==(const LockedFunction& function, std::nullptr_t /*none*/) noexcept {
    return !function;
  }

  /// Calls the wrapped function under the lock. See with_lock() for the exceptions.
  Result operator()(Args... args) const { return call()(limits_, std::forward<Args>(args)...); }

  /// Calls the wrapped function only if the lock is available. See Locked::try_call().
  [[nodiscard]] detail::TryCallResult<Result>::type try_call(Args... args) const {
    return detail::try_call<Result>(limits_, [&](const detail::CallLimits& limits) -> Result {
      return call()(limits, std::forward<Args>(args)...);
    });
  }

  /// Returns a function whose wait for the lock can be canceled through `stop`.
  ///
  /// The result shares the wrapped function with this object and may outlive this object. In other
  /// respects, it behaves like Locked::with_stop().
  [[nodiscard]] LockedFunction with_stop(std::stop_token stop) const {
    return {limits_.with(std::move(stop)), call_};
  }
  /// Returns a function whose wait for the lock times out at the deadline `time`.
  ///
  /// The result shares the wrapped function with this object and may outlive this object. In other
  /// respects, it behaves like Locked::with_deadline().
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
