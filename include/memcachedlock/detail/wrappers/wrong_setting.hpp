// Detects arguments of with_lock() and the related wrappers that are neither valid durations nor
// the right options type.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <concepts>
#include <type_traits>

#include "memcachedlock/options.hpp"
#include "memcachedlock/zlock_options.hpp"

namespace memcachedlock {
struct WorkerOptions;
}  // namespace memcachedlock

namespace memcachedlock::detail {

template <class T>
concept PlainNumber = std::is_arithmetic_v<std::remove_cvref_t<T>>;

/// A duration such as `1.5s` or `500us`, which does not convert to milliseconds without loss.
template <class T>
concept SubMillisecondDuration = requires(T value) {
  std::chrono::duration_cast<std::chrono::milliseconds>(value);
} && !std::convertible_to<T, std::chrono::milliseconds>;

template <class T>
concept KnownOptionsType =
    std::same_as<T, LockOptions> || std::same_as<T, ZLockOptions> || std::same_as<T, WorkerOptions>;

template <class T, class Options>
concept WrongOptionsType =
    KnownOptionsType<std::remove_cvref_t<T>> && !std::convertible_to<T, Options>;

template <class Options, class... Args>
concept HasWrongSetting = (PlainNumber<Args> || ...) || (SubMillisecondDuration<Args> || ...) ||
                          (WrongOptionsType<Args, Options> || ...);

/// Instantiating this fails with an explanation. It is callable like a wrapped function, so that
/// the compiler reports no follow-up errors.
template <class Options, class... Args>
struct WrongSetting {
  static_assert(!(PlainNumber<Args> || ...),
                "memcachedlock: timeout and interval are durations, not numbers: write 30s, or "
                "std::chrono::seconds(30)");
  static_assert(!(SubMillisecondDuration<Args> || ...),
                "memcachedlock: timeout and interval are whole milliseconds: write 1500ms, or use "
                "std::chrono::ceil");
  static_assert(!(WrongOptionsType<Args, Options> || ...),
                "memcachedlock: wrong options type for this lock: with_lock and with_rlock take "
                "LockOptions, and with_zlock takes ZLockOptions");

  template <class... CallArgs>
  WrongSetting operator()(CallArgs&&...) const;
  template <class Result>
  operator Result() const;  // NOLINT(*-explicit-constructor): converts to any result type
};

}  // namespace memcachedlock::detail
