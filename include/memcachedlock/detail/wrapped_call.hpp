// How with_lock() and its siblings find the key, acquire the lock and call the wrapped function.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <atomic>
#include <chrono>
#include <concepts>
#include <functional>
#include <memory>
#include <mutex>
#include <optional>
#include <ranges>
#include <stop_token>
#include <string>
#include <string_view>
#include <tuple>
#include <type_traits>
#include <utility>
#include <vector>

#include "memcachedlock/client.hpp"
#include "memcachedlock/detail/awaitable.hpp"
#include "memcachedlock/detail/call.hpp"
#include "memcachedlock/detail/call_then.hpp"
#include "memcachedlock/dont_lock.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/key.hpp"
#include "memcachedlock/lock.hpp"
#include "memcachedlock/lock_set.hpp"
#include "memcachedlock/options.hpp"
#include "memcachedlock/rlock.hpp"
#include "memcachedlock/zlock.hpp"

namespace memcachedlock {

/// Used as a return type, so that the compiler's error says what is wrong.
class the_wrapped_callable_does_not_take_these_arguments;

namespace detail {

template <class T>
concept Text = std::convertible_to<T, std::string_view> || std::convertible_to<T, std::string>;

template <class T>
struct IsOptionalText : std::false_type {};
template <Text T>
struct IsOptionalText<std::optional<T>> : std::true_type {};

// From C++26 on an std::optional is a range too.
template <class T>
concept Texts = !Text<T> && !IsOptionalText<std::remove_cvref_t<T>>::value &&
                std::ranges::input_range<T> && Text<std::ranges::range_reference_t<T>>;

template <class T>
struct IsOptionalTexts : std::false_type {};
template <Texts T>
struct IsOptionalTexts<std::optional<T>> : std::true_type {};

template <class KeyFn, class... Args>
concept OneKeyFunction = std::invocable<const KeyFn&, Args&...> &&
    (Text<std::invoke_result_t<const KeyFn&, Args&...>> ||
     IsOptionalText<std::remove_cvref_t<std::invoke_result_t<const KeyFn&, Args&...>>>::value);

template <class KeyFn, class... Args>
concept ManyKeysFunction = std::invocable<const KeyFn&, Args&...> &&
    (Texts<std::invoke_result_t<const KeyFn&, Args&...>> ||
     IsOptionalTexts<std::remove_cvref_t<std::invoke_result_t<const KeyFn&, Args&...>>>::value);

template <class KeyFn, class... Args>
concept KeyFunction = OneKeyFunction<KeyFn, Args...> || ManyKeysFunction<KeyFn, Args...>;

template <class F>
concept CallableThing =
    std::is_class_v<std::remove_cvref_t<F>> || std::is_function_v<std::remove_reference_t<F>> ||
    std::is_function_v<std::remove_pointer_t<std::remove_cvref_t<F>>> ||
    std::is_member_pointer_v<std::remove_cvref_t<F>>;

template <Text T>
std::string to_key(T&& text) {
  if constexpr (std::is_pointer_v<std::remove_cvref_t<T>>) {
    return text == nullptr ? std::string() : std::string(text);  // empty: InvalidKey
  } else if constexpr (std::convertible_to<T, std::string_view>) {
    return std::string(std::string_view(std::forward<T>(text)));
  } else {
    return std::forward<T>(text);
  }
}

template <Texts T>
std::vector<std::string> to_key(T&& texts) {
  std::vector<std::string> keys;
  for (auto&& text : texts) keys.push_back(to_key(std::forward<decltype(text)>(text)));
  return keys;
}

struct CallOperator {
  void operator()();
};
template <class T>
struct WithCallOperator : T, CallOperator {};

/// Any call operator of T, also a template, makes that name ambiguous.
template <class T>
concept LacksCallOperator =
    !std::is_class_v<T> || (!std::is_final_v<T> && requires { &WithCallOperator<T>::operator(); });

/// A key, or a range of keys, in place of a key function.
template <class T>
concept FixedKey = !std::is_null_pointer_v<std::remove_cvref_t<T>> &&
                   (Text<T> || Texts<T>)&&LacksCallOperator<std::remove_cvref_t<T>>;

/// The key function for a FixedKey.
template <class Keys>
struct Always {
  Keys keys;
  const Keys& operator()(const auto&... /*args*/) const { return keys; }
};

/// The key of a call, or its keys; nothing if it is to run without a lock.
template <class KeyFn, class... Args>
auto key_of(const KeyFn& key_fn, Args&... args) {
  using Result = std::invoke_result_t<const KeyFn&, Args&...>;
  using Keys =
      std::conditional_t<OneKeyFunction<KeyFn, Args...>, std::string, std::vector<std::string>>;
  try {
    if constexpr (Text<Result> || Texts<Result>) {
      return std::optional<Keys>(to_key(std::invoke(key_fn, args...)));
    } else {
      auto&& text = std::invoke(key_fn, args...);
      if (!text) return std::optional<Keys>();
      return std::optional<Keys>(to_key(*std::forward<decltype(text)>(text)));
    }
  } catch (const DontLock&) {
    return std::optional<Keys>();
  }
}

/// The keys as errors name them.
inline std::string name_of(const std::vector<std::string>& keys) {
  return keys.size() == 1 ? keys.front()
                          : keys.front() + " and " + std::to_string(keys.size() - 1) + " more";
}
template <class AnyLock>
concept Leased = requires(AnyLock& lock) {
  { lock.release() } -> std::same_as<Release>;
  { lock.lease() } -> std::same_as<Lease>;
};

/// Throws LeaseLost after the work, because another holder may have worked at the same time.
[[noreturn]] inline void raise_lost(const std::string& key, const std::string& server,
                                    const FencingToken& token, const Lease& lease) {
  const Key name({}, {}, key);
  throw LeaseLost(
      "the lease of \"" + name.text() + "\" (token " + token.to_string() +
          ") was lost before the work had ended, so another may have worked at the same time; " +
          loss_advice(lease),
      name.text(), server);
}

/// Throws LeaseLost for a lock whose release has found it lost. `lease` is from before the release.
template <class AnyLock>
[[noreturn]] void raise_lost(AnyLock& lock, const std::string& key, const Lease& lease) {
  if constexpr (std::derived_from<AnyLock, LockSet>) {
    const std::string& lost = lock.lost_keys().empty() ? key : lock.lost_keys().front();
    raise_lost(lost, std::string(), lease.fencing_tokens()[lost], lease);
  } else {
    std::string server;
    if constexpr (requires { lock.server(); }) server = lock.server();
    const auto tokens = lease.fencing_tokens();  // a majority has three
    raise_lost(key, server, tokens.empty() ? FencingToken{} : tokens.begin()->second, lease);
  }
}

template <class AnyLock>
void release_or_raise(AnyLock& lock, const std::string& key) {
  if constexpr (Leased<AnyLock>) {
    const Lease lease = lock.lease();
    if (lock.release() == Release::lost) raise_lost(lock, key, lease);
  } else {
    lock.unlock();
  }
}

/// Runs one call under a lock that is already held, and releases it.
template <class AnyLock, class F, class... Args>
auto run_held(AnyLock& lock, const std::string& key, F& callable, Args&&... args) ->
    typename ResultOf<F&, Args...>::type {
  std::unique_lock<AnyLock> held(lock, std::adopt_lock);
  const Lease lease = [&] {
    if constexpr (Leased<AnyLock>) {
      return lock.lease();
    } else {
      return Lease();
    }
  }();
  return call_then(
      [&]() -> decltype(auto) { return call(callable, lease, std::forward<Args>(args)...); },
      [&] { release_or_raise(*held.release(), key); });
}

/// The client of a wrapped callable and of its copies. If none is given, it is that of
/// set_default_client(). Without that too, it is made from the environment at the first call.
/// Thread safe.
class ClientSource {
 public:
  explicit ClientSource(std::optional<MemcachedClient> client)
      : source_(std::make_shared<Source>()) {
    source_->given = std::move(client);
  }
  // Copied even by a move, so that a moved-from callable can still be called.
  ClientSource(const ClientSource&) = default;
  ClientSource& operator=(const ClientSource&) = default;
  ~ClientSource() = default;
  [[nodiscard]] MemcachedClient current() const {
    if (source_->given) return *source_->given;
    const auto chosen = default_client();
    return chosen ? *chosen : source_->from_environment();
  }

 private:
  struct Source {
    Source() = default;
    Source(const Source&) = delete;
    Source& operator=(const Source&) = delete;
    ~Source() { delete found.load(); }
    const MemcachedClient& from_environment() {
      const MemcachedClient* known = found.load();
      if (known != nullptr) return *known;
      auto fresh = std::make_unique<MemcachedClient>(MemcachedClient::from_environment());
      if (found.compare_exchange_strong(known, fresh.get())) known = fresh.release();
      return *known;
    }
    std::optional<MemcachedClient> given;
    std::atomic<const MemcachedClient*> found{nullptr};
  };
  std::shared_ptr<Source> source_;
};

template <class AnyLock>
constexpr LockType type_of = LockType::lock;
template <>
inline constexpr LockType type_of<RLock> = LockType::rlock;

/// A LockSet with the members of a ZLock that ZLockRun needs.
template <class... ConflictErrors>
class ZLockSet : public LockSet {
 public:
  ZLockSet(const MemcachedClient& client, std::vector<std::string> keys, ZLockOptions options)
      : LockSet(client, std::move(keys), options.lock_options(), LockType::zlock),
        options_(std::make_shared<const ZLockOptions>(std::move(options))) {
    check_zlock_options(*options_);
  }
  void reserve() { LockSet::reserve(options_->reservation); }
  [[nodiscard]] DeferredRelease defer_release() { return DeferredRelease(std::move(*this)); }
  template <class Body>
  auto run(Body&& body, const std::stop_token& stop)
      -> std::invoke_result_t<Body&, const Lease&, bool> {
    return ZLockRun<ZLockSet, ConflictErrors...>(*this, *options_, stop)(body);
  }

 private:
  friend class ZLockRun<ZLockSet, ConflictErrors...>;
  std::shared_ptr<const ZLockOptions> options_;
};

/// How with_lock and with_rlock run one call.
template <class AnyLock>
struct RunHeld {
  ClientSource client;
  LockOptions options;

  template <class F, class... Args>
  decltype(auto) operator()(std::vector<std::string> keys, const std::stop_token& stop, F& callable,
                            Args&&... args) const {
    LockSet locks(client.current(), std::move(keys), options, type_of<AnyLock>);
    locks.lock(stop);
    return run_held(locks, name_of(locks.keys()), callable, std::forward<Args>(args)...);
  }
  template <class F, class... Args>
  decltype(auto) operator()(const std::string& key, const std::stop_token& stop, F& callable,
                            Args&&... args) const {
    AnyLock lock(client.current(), key, options);
    lock.lock(stop);
    return run_held(lock, key, callable, std::forward<Args>(args)...);
  }
};

/// An argument for a run that may be repeated. What the callable could move from is copied.
template <class Arg>
decltype(auto) reusable(std::remove_reference_t<Arg>& arg) {
  if constexpr (std::is_lvalue_reference_v<Arg>) {
    return (arg);
  } else {
    return std::remove_cvref_t<Arg>(arg);
  }
}

/// The type of such an argument if the callable can't move from it.
template <class Arg>
using ReadOnly =
    std::conditional_t<std::is_lvalue_reference_v<Arg>, Arg, const std::remove_reference_t<Arg>&>;

/// Whether F is neither a template nor overloaded. Only then can the compiler test what it takes
/// without an error in its body.
template <class F>
concept HasOneSignature = !std::is_class_v<F> || requires {
  &F::operator();
};

/// Whether each run can get these arguments as they are. Then nothing is copied, and the result may
/// refer to them.
template <class F, class... Args>
concept OnlyReads = HasOneSignature<std::remove_const_t<F>> && Wrappable<F&, ReadOnly<Args>...> &&
                    std::same_as < typename ResultOf<F&, ReadOnly<Args>...>::type,
typename ResultOf<F&, Args...>::type > ;

template <class... ConflictErrors>
struct RunZLocked {
  ClientSource client;
  ZLockOptions options;

  /// `Keys`: a std::string, or several.
  template <class Keys, class F, class... Args>
  decltype(auto) operator()(const Keys& keys, const std::stop_token& stop, F& callable,
                            Args&&... args) const {
    constexpr bool only_reads = OnlyReads<F, Args&&...>;
    constexpr bool repeatable =
        only_reads || ((std::is_lvalue_reference_v<Args> ||
                        std::copy_constructible<std::remove_cvref_t<Args>>)&&...);
    ZLockOptions mine = options;
    if constexpr (!repeatable) mine.max_attempts = 1;
    using AnyLock = std::conditional_t<std::same_as<Keys, std::string>, ZLock<ConflictErrors...>,
                                       ZLockSet<ConflictErrors...>>;
    AnyLock lock(client.current(), keys, std::move(mine));
    return lock.run(
        [&](const Lease& lease, bool last) -> decltype(auto) {
          if constexpr (only_reads) {
            if (!last) return call(callable, lease, static_cast<ReadOnly<Args&&>>(args)...);
          } else if constexpr (repeatable) {
            if (!last) return call(callable, lease, reusable<Args>(args)...);
          }
          return call(callable, lease, std::forward<Args>(args)...);
        },
        stop);
  }
};

template <class Options>
Options with_times(std::chrono::milliseconds timeout, std::chrono::milliseconds interval) {
  Options options;
  options.timeout = timeout;
  options.interval = interval;
  return options;
}

template <class T>
concept NotAClient = !std::same_as<std::remove_cvref_t<T>, MemcachedClient>;

inline constexpr std::chrono::milliseconds default_timeout{30'000};
inline constexpr std::chrono::milliseconds default_interval{50};

}  // namespace detail

}  // namespace memcachedlock
