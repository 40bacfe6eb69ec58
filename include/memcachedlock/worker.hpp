// LockedWorker: work that one process of a service does at a time.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <concepts>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <stop_token>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>

#include "memcachedlock/client.hpp"
#include "memcachedlock/detail/awaitable.hpp"
#include "memcachedlock/detail/two_literals.hpp"
#include "memcachedlock/fencing_token.hpp"
#include "memcachedlock/lease.hpp"
#include "memcachedlock/options.hpp"

#pragma push_macro("slots")  // a keyword of Qt
#undef slots

namespace memcachedlock {

namespace detail {
template <class F>
concept WorkerFunction = std::invocable<F&, const Lease&, std::stop_token> ||
    std::invocable<F&, std::stop_token> || std::invocable<F&, const Lease&>;
}  // namespace detail

/// Options of LockedWorker.
struct WorkerOptions {
  /// Length of the lease, which is always renewed. If the leader dies, another process leads when
  /// the lease ends.
  std::chrono::milliseconds timeout{30'000};
  /// How often the first waiter polls the lock if it can't be notified (LockOptions::interval).
  std::chrono::milliseconds interval{50};
  /// Separates locks: the same key in two scopes is two locks.
  std::string scope = {};
  /// How many processes lead at the same time (LockOptions::slots). With more than 1, the fencing
  /// tokens have no order.
  int slots = 1;
  /// Whether a worker waits after a restart of memcached until earlier leases have ended. With
  /// RestartGuard::pause it waits only for the short pause, in which a running leader restores its
  /// lock.
  RestartGuard restart_guard = RestartGuard::known;
  /// Time that the function needs to return once it is asked to stop. From 0 to half of `timeout`.
  /// If the lease could not be renewed, the function is asked to stop when only this time is left.
  /// 0: a third of `timeout`.
  std::chrono::milliseconds margin{0};
  /// Time from the end of the function, or from an error, to the next attempt. More than 0, up to a
  /// year.
  std::chrono::milliseconds pause{1'000};
  /// Longest time for which one process leads, so that another one follows if the function hangs.
  /// 0: no limit; else at least `timeout`.
  std::chrono::milliseconds max_hold{0};
  /// Keeps the lock on three servers, so that the leader continues if one of them fails or
  /// restarts.
  bool majority = false;
  /// A short text by which other processes find the leader, such as its address
  /// (LockOptions::note).
  std::string note = {};
};

/// What a LockedWorker is doing.
enum class WorkerState {
  waiting,  ///< It waits for the lock, or pauses after its function has returned.
  leading,  ///< Its function runs under the lock.
  /// It could not ask for the lock, has lost it, or its function has thrown. The state lasts until
  /// memcached answers the worker's next attempt.
  failing
};

/// The result of LockedWorker::status().
struct WorkerStatus {
  WorkerState state = WorkerState::waiting;  ///< What the worker is doing.
  /// Text of the latest error, also after the worker has recovered. Empty if there was none.
  std::string last_error = {};
  /// How often the worker has begun to fail, so that a rare check notices short failures too.
  std::uint64_t failures = 0;
  /// Time for which the server still grants this worker no lock after a restart (RestartGuard).
  /// With WorkerOptions::majority, the longest time of the three servers. 0 if the worker leads.
  std::chrono::milliseconds restart_guard_left{0};
};

/// Runs a function in one process of a service at a time: the leader.
///
/// Each process of the service makes a worker with the same key. A worker calls its function in a
/// thread of its own while it holds the lock of the key. The other workers wait in the queue. If
/// the leader releases the lock, the next worker leads at once. If the leader dies, the next worker
/// leads when the lease has ended.
///
/// After the function has returned or thrown, the worker releases the lock, and waits for it again
/// after WorkerOptions::pause. The function must end soon after it was asked to stop. It is asked
/// - when the lease is about to end, because it could not be renewed;
/// - at step_down();
/// - when the worker is destroyed.
///
/// A function that runs on after its lease works beside the next leader. Only a fencing token can
/// then keep its writes out of a store: see fence(). Callbacks of the stop token must be quick.
///
/// Exceptions of the lock and of the function are reported by status(), and to the observer
/// (EventKind::unavailable, EventKind::stepped_down) or else on standard error. If the function
/// ends the process by `exit()`, the next leader follows when the lease has ended. A child that the
/// function forks has no worker, and ends when it returns from the function. Thread safe.
class MEMCACHEDLOCK_EXPORT LockedWorker {
 public:
  /// Starts the worker.
  ///
  /// The function takes a `const Lease&`, a std::stop_token, or both in this order. Its work must
  /// be done when it returns, so it can't be a coroutine.
  /// @throws InvalidKey if `key` is empty.
  /// @throws InvalidOption if an option is out of its range, or the function is empty.
  /// @throws std::system_error if the system can't start a thread.
  template <class F>
  LockedWorker(const MemcachedClient& client, std::string_view key, F function,
               WorkerOptions options = {})  // NOLINT(*-value-param): as released
      : LockedWorker(client, key, options, as_function(std::move(function))) {}
  /// Deleted, because a null pointer is no key.
  template <class F>
  LockedWorker(const MemcachedClient&, std::nullptr_t, F, WorkerOptions = {}) = delete;
  /// Deleted, because two literals in braces are no key.
  template <class F>
  LockedWorker(const MemcachedClient&, detail::TwoLiterals, F, WorkerOptions = {}) = delete;
  /// Asks the function to stop, waits until it has returned, and releases the lock.
  ~LockedWorker();
  LockedWorker(const LockedWorker&) = delete;
  LockedWorker& operator=(const LockedWorker&) = delete;

  /// Returns whether this process leads: the function runs, and its lease has not ended.
  [[nodiscard]] bool is_leader() const;
  /// Returns whether the worker leads, waits or fails, for a health check. Makes no request.
  [[nodiscard]] WorkerStatus status() const;
  /// Returns since when this process leads, by the clock of this host. No value if it does not
  /// lead.
  [[nodiscard]] std::optional<std::chrono::system_clock::time_point> leading_since() const;
  /// Returns the fencing token of the leader's lock. {0, 0} if this process does not lead.
  /// @throws InvalidKey with WorkerOptions::majority, because there are several tokens. Use the
  ///   Lease of the function then.
  [[nodiscard]] FencingToken fencing_token() const;
  /// Asks the function to stop, if it runs. Returns at once.
  ///
  /// When the function has returned, another process can lead. This worker joins the queue again.
  void step_down();

 private:
  class MEMCACHEDLOCK_HIDDEN State;
  using Function = std::function<void(const Lease& lease, std::stop_token stop)>;

  LockedWorker(const MemcachedClient& client, std::string_view key, const WorkerOptions& options,
               Function function);

  template <class F>
  static Function as_function(F function) {
    static_assert(
        detail::WorkerFunction<F>,
        "memcachedlock: the function of a LockedWorker must take a std::stop_token, a const "
        "Lease&, or both: (const Lease&, std::stop_token)");
    if constexpr (std::is_pointer_v<F>) {
      if (function == nullptr) return {};
    } else if constexpr (requires { function.operator bool(); }) {
      if (!function) return {};
    }
    // Behind a pointer, because std::function takes nothing that can only be moved.
    return [f = std::make_shared<F>(std::move(function))]([[maybe_unused]] const Lease& lease,
                                                          // NOLINTNEXTLINE(*-value-param)
                                                          [[maybe_unused]] std::stop_token stop) {
      if constexpr (std::invocable<F&, const Lease&, std::stop_token>) {
        call(*f, lease, std::move(stop));
      } else if constexpr (std::invocable<F&, std::stop_token>) {
        call(*f, std::move(stop));
      } else if constexpr (std::invocable<F&, const Lease&>) {
        call(*f, lease);
      }
    };
  }
  template <class F, class... Args>
  static void call(F& function, Args&&... args) {
    static_assert(
        !detail::NotDoneYet<std::invoke_result_t<F&, Args...>>,
        "memcachedlock: the function returns a coroutine, an awaitable or a future, whose "
        "work would not be done when it returns");
    (void)function(std::forward<Args>(args)...);
  }

  const std::shared_ptr<State> state_;
};

}  // namespace memcachedlock

#pragma pop_macro("slots")
