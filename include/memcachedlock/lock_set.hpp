// LockSet: a multi-key lock.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <concepts>
#include <cstddef>
#include <initializer_list>
#include <ranges>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>
#include <vector>

#include "memcachedlock/client.hpp"
#include "memcachedlock/detail/first_lease.hpp"
#include "memcachedlock/detail/two_literals.hpp"
#include "memcachedlock/fencing_token.hpp"
#include "memcachedlock/lock_base.hpp"  // IWYU pragma: export
#include "memcachedlock/options.hpp"

namespace memcachedlock {

/// A multi-key lock that acquires all of its keys or none, for work that modifies several objects.
/// @code
/// memcachedlock::LockSet both(client, {"account/ann", "account/bob"});
/// const std::lock_guard held(both);  // blocks until both keys are acquired
/// @endcode
/// Sets cannot deadlock with each other, regardless of the order in which you list their keys. Code
/// that locks some of the same keys one by one must do so in the order of Key::item(), or it can
/// deadlock with a set. Do not split a sorted list into several sets that you hold together,
/// because keys that are stored under a digest, such as those with spaces, sort by that digest.
///
/// The members of LockBase apply to all keys, and the observer receives events for each key:
/// - If an acquire fails or throws, none of the keys is held.
/// - The set is lost as soon as any key is lost, and remaining() refers to the earliest expiry.
/// - release() returns Release::lost if any key was lost, and otherwise Release::unavailable if any
///   server did not respond.
/// - unlock() may wait for responses if keys are contended, or if more than 32 are on one server.
/// - If a server has failed, extend() on a large majority set can throw Unavailable before all keys
///   are acquired on the third server. With network timeouts of 300 ms and a round trip of 20 ms,
///   this begins at about 150 keys. Call the function again, or rely on LockOptions::renew.
///
/// If several callers try to lock the same free set at once, one of them normally succeeds. They
/// can all fail if their sets overlap but begin with different keys in the order of Key::item(), or
/// after a server has timed out or failed. Overlapping majority sets of hundreds of keys can also
/// all time out, unless their wait timeout is well over eight round trips plus 10 ms.
///
/// Up to 256 short, uncontended keys on the same server, or about 50 of the longest, are acquired
/// in one round trip. A batch has at most 32 keys in best-effort mode and with the binary protocol.
/// With LockOptions::majority, an acquire that is asynchronous or cannot wait takes two round trips
/// per key. See `examples/guide/lock-modes.md`.
///
/// A renewed majority set acquires its third replicas in background threads, about 170 for 1,000
/// keys at a round trip of 10 ms. set_thread_limit() limits their number.
///
/// In an outage, sets behave as follows:
/// - If the server of a key is unreachable, the set releases its other keys and throws Unavailable.
///   With OnUnavailable::proceed, and in with_zlock(), it locks the keys that it can reach.
/// - If a server freezes, the set can hold its other keys for one network timeout. Choose a lease
///   well above that timeout, or the set can time out on uncontended keys.
/// - Keys stay locked until their lease expires if the process exits while it is acquiring them, or
///   releasing them on a frozen server.
class MEMCACHEDLOCK_EXPORT MEMCACHEDLOCK_WARN_UNUSED LockSet : public LockBase {
 public:
  /// The maximum number of keys in a set.
  static constexpr std::size_t max_keys = 1'000;

  /// Constructs an unlocked set without contacting memcached. Duplicate keys are ignored.
  /// @throws InvalidKey if a key is empty, or if there are no keys or more than `max_keys` distinct
  ///   keys.
  /// @throws InvalidOption if an option is out of range.
  template <std::ranges::input_range Keys>
    requires std::convertible_to<std::ranges::range_reference_t<Keys>, std::string_view> &&
             (!std::convertible_to<Keys, std::string_view>)
  [[nodiscard]] LockSet(const MemcachedClient& client, Keys&& keys, const LockOptions& options = {})
      : LockSet(client, strings(std::forward<Keys>(keys)), options, LockType::lock) {}
  /// Constructs an unlocked set from a list such as `{"account/ann", "account/bob"}`.
  [[nodiscard]] LockSet(const MemcachedClient& client, std::initializer_list<std::string_view> keys,
                        const LockOptions& options = {})
      : LockSet(client, strings(keys), options, LockType::lock) {}
  /// Constructs an unlocked set of the given lock type. Sets of RLocks or ZLocks are reentrant.
  LockSet(const MemcachedClient& client, std::vector<std::string> keys, const LockOptions& options,
          LockType type)
      : LockSet(client, std::move(keys), options, type, {}) {}
  /// Deleted, because C++ would treat a nested `{"a", "b"}` as the start and end of one string.
  LockSet(const MemcachedClient&, std::initializer_list<detail::TwoLiterals>, LockOptions = {},
          LockType = {}) = delete;

  /// Returns the fencing token for one of the keys. See BasicLock::fencing_token().
  /// @throws InvalidKey if `key` is not in the set, or is held with LockOptions::majority.
  [[nodiscard]] FencingToken fencing_token(std::string_view key) const;
  /// Returns the keys that were lost, after release() has returned Release::lost.
  ///
  /// The reference is valid until the thread acquires the set again.
  [[nodiscard]] const std::vector<std::string>& lost_keys() const;
  /// Returns the unmodified keys, without duplicates.
  [[nodiscard]] const std::vector<std::string>& keys() const;

 protected:
  /// Constructs an unlocked set whose first leases are given by `first_lease`.
  LockSet(const MemcachedClient& client, std::vector<std::string> keys, const LockOptions& options,
          LockType type, detail::FirstLease first_lease);

 private:
  template <class Keys>
  static std::vector<std::string> strings(Keys&& keys) {
    std::vector<std::string> all;
    for (auto&& key : keys) {
      if constexpr (std::is_pointer_v<std::remove_cvref_t<decltype(key)>>) {
        all.emplace_back(key != nullptr ? key : "");  // an empty key throws InvalidKey
      } else {
        all.emplace_back(std::string_view(key));
      }
    }
    return all;
  }
};

}  // namespace memcachedlock
