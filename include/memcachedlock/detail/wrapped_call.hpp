// How with_lock() and its siblings acquire the lock and call the wrapped function.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <atomic>
#include <chrono>
#include <concepts>
#include <functional>
#include <memory>
#include <mutex>
#include <optional>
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
#include "memcachedlock/detail/call_key.hpp"
#include "memcachedlock/detail/call_limits.hpp"
#include "memcachedlock/detail/call_then.hpp"
#include "memcachedlock/detail/repeated_call.hpp"
#include "memcachedlock/detail/result_warnings.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/key.hpp"
#include "memcachedlock/lock.hpp"
#include "memcachedlock/lock_set.hpp"
#include "memcachedlock/options.hpp"
#include "memcachedlock/rlock.hpp"
#include "memcachedlock/zlock.hpp"

namespace memcachedlock {

namespace detail {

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
  warn_if_unfinished<typename ResultOf<F&, Args...>::type>(lock);
  const Lease lease = [&] {
    if constexpr (Leased<AnyLock>) {
      return lock.lease();
    } else {
      return Lease();
    }
  }();
  return call_then(
      [&]() -> decltype(auto) {
        return detail::call(callable, lease, std::forward<Args>(args)...);
      },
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
  ZLockSet(const MemcachedClient& client, std::vector<std::string> keys, ZLockOptions&& options,
           LeaseIs lease)
      : LockSet(client, std::move(keys), options.lock_options(), LockType::zlock,
                first_lease_of(options, lease)),
        options_(std::make_shared<const ZLockOptions>(std::move(options))) {
    check_zlock_options(*options_);
  }
  void reserve() { LockSet::reserve(options_->reservation); }
  [[nodiscard]] DeferredRelease defer_release() { return DeferredRelease(std::move(*this)); }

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
  decltype(auto) operator()(std::vector<std::string> keys, const CallLimits& limits, F& callable,
                            Args&&... args) const {
    LockSet locks(client.current(), std::move(keys), options, type_of<AnyLock>);
    limits.acquire(locks, options.max_wait);
    return run_held(locks, name_of(locks.keys()), callable, std::forward<Args>(args)...);
  }
  template <class F, class... Args>
  decltype(auto) operator()(const std::string& key, const CallLimits& limits, F& callable,
                            Args&&... args) const {
    AnyLock lock(client.current(), key, options);
    limits.acquire(lock, options.max_wait);
    return run_held(lock, key, callable, std::forward<Args>(args)...);
  }
};

template <class... ConflictErrors>
struct RunZLocked {
  ClientSource client;
  ZLockOptions options;

  /// `Keys`: a std::string, or several.
  template <class Keys, class F, class... Args>
  decltype(auto) operator()(const Keys& keys, const CallLimits& limits, F& callable,
                            Args&&... args) const {
    using AnyLock = std::conditional_t<std::same_as<Keys, std::string>, ZLock<ConflictErrors...>,
                                       ZLockSet<ConflictErrors...>>;
    ZLockOptions mine = options;
    const bool may_retry = options.max_attempts > 1 && options.transaction == Transaction::inside;
    if (may_retry && !detail::can_repeat<F, Args...>(args...)) mine.max_attempts = 1;
    constexpr LeaseIs seen = TakesLease<F&, Args...> ? LeaseIs::visible : LeaseIs::out_of_sight;
    AnyLock lock(client.current(), keys, std::move(mine), seen);
    const auto body = [&](const Lease& lease,
                          [[maybe_unused]] bool last) -> typename ResultOf<F&, Args...>::type {
      if constexpr (Repeatable<F, Args...>) {
        if (!last)
          return detail::
              with_zlock_copies_this_argument_so_take_it_by_const_reference_or_delete_its_copy_constructor<
                  F, Args...>(callable, lease, args...);
      }
      return detail::call(callable, lease, std::forward<Args>(args)...);
    };
    return ZLockRun<AnyLock, ConflictErrors...>(lock, limits)(body);
  }
};

/// What try_call() returns for a function with this result.
template <class Result>
struct Tried : std::type_identity<std::optional<std::remove_cvref_t<Result>>> {};
template <class Result>
struct Tried<Result&> : std::type_identity<std::optional<std::reference_wrapper<Result>>> {};
template <>
struct Tried<void> : std::type_identity<bool> {};

/// Returns the result of `call(limits)`, with limits that skip it if the lock is held.
template <class Result, class Call>
typename Tried<Result>::type try_call(CallLimits limits, const Call& call) {
  using Outcome = typename Tried<Result>::type;
  limits.skips = true;
  try {
    if constexpr (std::is_void_v<Result>) {
      call(limits);
      return true;
    } else {
      return Outcome(std::in_place, call(limits));
    }
  } catch (const Skipped&) {
    return Outcome();
  }
}

/// Explains a missing template argument in the words of with_zlock(), and not in those of ZLock.
template <>
struct RunZLocked<> {
  ClientSource client;
  ZLockOptions options;

  template <class Keys, class F, class... Args>
  auto operator()(const Keys& /*keys*/, const CallLimits& /*limits*/, F& callable,
                  Args&&... args) const -> typename ResultOf<F&, Args...>::type {
    static_assert(std::is_void_v<Keys>,
                  "memcachedlock: name the exceptions that mean a conflict: "
                  "with_zlock<ConflictError>(key_fn, function)");
    return detail::call(callable, Lease(), std::forward<Args>(args)...);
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
