// How a wrapper finds the key of a call.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <concepts>
#include <functional>
#include <optional>
#include <ranges>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>
#include <vector>

#include "memcachedlock/dont_lock.hpp"

namespace memcachedlock::detail {

template <class T>
concept StringLike =
    std::convertible_to<T, std::string_view> || std::convertible_to<T, std::string>;

template <class T>
struct IsOptionalString : std::false_type {};
template <StringLike T>
struct IsOptionalString<std::optional<T>> : std::true_type {};

// Optional strings are excluded explicitly, because std::optional is a range from C++26 on.
template <class T>
concept StringRange = !StringLike<T> && !IsOptionalString<std::remove_cvref_t<T>>::value &&
                      std::ranges::input_range<T> && StringLike<std::ranges::range_reference_t<T>>;

template <class T>
struct IsOptionalStringRange : std::false_type {};
template <StringRange T>
struct IsOptionalStringRange<std::optional<T>> : std::true_type {};

template <class KeyFn, class... Args>
concept OneKeyFunction =
    std::invocable<const KeyFn&, Args&...> &&
    (StringLike<std::invoke_result_t<const KeyFn&, Args&...>> ||
     IsOptionalString<std::remove_cvref_t<std::invoke_result_t<const KeyFn&, Args&...>>>::value);

template <class KeyFn, class... Args>
concept MultiKeyFunction =
    std::invocable<const KeyFn&, Args&...> &&
    (StringRange<std::invoke_result_t<const KeyFn&, Args&...>> ||
     IsOptionalStringRange<
         std::remove_cvref_t<std::invoke_result_t<const KeyFn&, Args&...>>>::value);

template <class KeyFn, class... Args>
concept KeyFunction = OneKeyFunction<KeyFn, Args...> || MultiKeyFunction<KeyFn, Args...>;

template <class F>
concept MaybeCallable =
    std::is_class_v<std::remove_cvref_t<F>> || std::is_function_v<std::remove_reference_t<F>> ||
    std::is_function_v<std::remove_pointer_t<std::remove_cvref_t<F>>> ||
    std::is_member_pointer_v<std::remove_cvref_t<F>>;

template <StringLike T>
std::string to_key(T&& text) {
  if constexpr (std::is_pointer_v<std::remove_cvref_t<T>>) {
    // A null pointer becomes an empty key, which the lock rejects with InvalidKey.
    return text == nullptr ? std::string() : std::string(text);
  } else if constexpr (std::convertible_to<T, std::string_view>) {
    return std::string(std::string_view(std::forward<T>(text)));
  } else {
    return std::forward<T>(text);
  }
}

template <StringRange T>
std::vector<std::string> to_key(T&& texts) {
  std::vector<std::string> keys;
  for (auto&& text : texts) keys.push_back(detail::to_key(std::forward<decltype(text)>(text)));
  return keys;
}

struct CallOperatorProbe {
  void operator()();
};
template <class T>
struct WithCallOperatorProbe : T, CallOperatorProbe {};

/// Whether T has no operator(), not even a template. WithCallOperatorProbe<T> inherits one
/// operator() from CallOperatorProbe, so taking its address is ambiguous exactly if T has one too.
template <class T>
concept LacksCallOperator =
    !std::is_class_v<T> ||
    (!std::is_final_v<T> && requires { &WithCallOperatorProbe<T>::operator(); });

/// Whether T is a key or a range of keys, which the wrappers accept in place of a key function.
template <class T>
concept FixedKey = !std::is_null_pointer_v<std::remove_cvref_t<T>> &&
                   (StringLike<T> || StringRange<T>) && LacksCallOperator<std::remove_cvref_t<T>>;

/// A key function that ignores its arguments and always returns `keys`.
template <class Keys>
struct ConstantKey {
  Keys keys;
  const Keys& operator()(const auto&... /*args*/) const { return keys; }
};

template <class Consumer, class Member, class Class, class Object, class... Args>
auto with_member_key_result(const Consumer& consume, Member Class::* member, Object& object,
                            Args&... args) {
  using Unqualified = std::remove_cv_t<Object>;
  if constexpr (std::is_same_v<Class, Unqualified> || std::is_base_of_v<Class, Unqualified>) {
    return consume((object.*member)(args...));
  } else if constexpr (!std::is_same_v<std::unwrap_reference_t<Unqualified>, Unqualified>) {
    return consume((object.get().*member)(args...));
  } else {
    return consume(((*object).*member)(args...));
  }
}

/// Returns `consume(key_fn(args...))`. The key may be a string_view into a temporary that an
/// argument conversion has created. std::invoke() would destroy that temporary before `consume`
/// runs, so `key_fn` is called directly.
template <class Consumer, class KeyFn, class... Args>
auto with_key_result(const Consumer& consume, KeyFn& key_fn, Args&... args) {
  using Unqualified = std::remove_const_t<KeyFn>;
  if constexpr (!std::is_same_v<std::unwrap_reference_t<Unqualified>, Unqualified>) {
    return detail::with_key_result(consume, key_fn.get(), args...);
  } else if constexpr (std::is_member_function_pointer_v<KeyFn>) {
    return detail::with_member_key_result(consume, key_fn, args...);
  } else if constexpr (std::is_member_pointer_v<KeyFn>) {
    return consume(std::invoke(key_fn, args...));
  } else {
    return consume(key_fn(args...));
  }
}

/// Returns the key or keys of a call, or nullopt if the call should run without a lock.
template <class KeyFn, class... Args>
auto key_of(const KeyFn& key_fn, Args&... args) {
  using Keys =
      std::conditional_t<OneKeyFunction<KeyFn, Args...>, std::string, std::vector<std::string>>;
  const auto copy_to_keys = []<class Result>(Result&& key_result) -> std::optional<Keys> {
    if constexpr (StringLike<Result> || StringRange<Result>) {
      return detail::to_key(std::forward<Result>(key_result));
    } else {
      if (!key_result) return std::nullopt;
      return detail::to_key(*std::forward<Result>(key_result));
    }
  };
  try {
    return detail::with_key_result(copy_to_keys, key_fn, args...);
  } catch (const DontLock&) {
    return std::optional<Keys>();
  }
}

}  // namespace memcachedlock::detail
