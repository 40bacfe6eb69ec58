// Lease: what the code under a lock can ask about it.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <map>
#include <memory>
#include <stop_token>
#include <string>
#include <string_view>

#include "memcachedlock/detail/two_literals.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/fencing_token.hpp"
#include "memcachedlock/release.hpp"

namespace memcachedlock {

class Lease;

namespace detail {
class Holding;
class LeaseView;
/// Returns what the LeaseLost for this lease advises.
[[nodiscard]] MEMCACHEDLOCK_EXPORT const char* loss_advice(const Lease& lease) noexcept;
/// Writes the warning of a lost lease, for a caller that can't throw LeaseLost.
MEMCACHEDLOCK_EXPORT void warn_if_lost(const Lease& lease) noexcept;
}  // namespace detail

/// The lease of a held lock: time left, fencing token, and notice of its loss.
///
/// Functions under with_lock() can take a `const Lease&` as their first parameter. Copies refer to
/// the same hold, and any thread may use them. The member functions make no request.
///
/// A default-constructed Lease is for code that runs without a lock. It has no token and no time
/// left, and is never lost.
class MEMCACHEDLOCK_EXPORT Lease {
 public:
  /// Makes a lease of no lock: no token, no time left, never lost.
  Lease() noexcept;
  ~Lease();
  /// Makes a copy that refers to the same hold.
  Lease(const Lease&) noexcept;
  /// Refers to the hold of the other lease from now on.
  Lease& operator=(const Lease&) noexcept;

  /// Returns whether the lock is held and its lease has not ended. Time in which the host sleeps
  /// counts.
  [[nodiscard]] bool owns_lock() const;
  /// Returns the time until the lease ends. 0 if the lock is not held.
  [[nodiscard]] std::chrono::milliseconds remaining() const;
  /// Returns the fencing token of the hold. It stays the same after the lock was released or lost.
  /// @throws InvalidKey if there are several tokens, as with LockOptions::majority or several keys.
  [[nodiscard]] FencingToken fencing_token() const;
  /// Returns the fencing token of one key of a lease that has several. {0, 0} without a lock.
  /// @throws InvalidKey if `key` is none of the keys, or the lock has LockOptions::majority.
  [[nodiscard]] FencingToken fencing_token(std::string_view key) const;
  /// Deleted, because two literals in braces are no key.
  void fencing_token(detail::TwoLiterals) const = delete;
  /// Returns all fencing tokens of the lease with their names, for fence().
  ///
  /// The name of a token is its key. With LockOptions::majority, a key has a token for each server
  /// on which it was acquired, and {0, 0} for the other ones.
  [[nodiscard]] std::map<std::string, FencingToken> fencing_tokens() const;
  /// Returns a text that stands for ClientOptions::prefix and LockOptions::scope, for fence().
  ///
  /// Tokens of a key can only be compared if their leases have the same text. Empty without a lock.
  [[nodiscard]] std::string key_space() const;
  /// Returns a stop token that is stopped when the lock is lost: see BasicLock::lost().
  [[nodiscard]] std::stop_token lost() const;
  /// Lets the release free the key at once, in spite of LockOptions::at_least.
  ///
  /// A wrapped job calls this if it has failed, so that another host can try.
  void waive_at_least() const noexcept;

 private:
  friend class BasicLock;
  friend class LockSet;
  friend class LockedWorker;
  /// @cond
  friend const char* detail::loss_advice(const Lease& lease) noexcept;
  friend void detail::warn_if_lost(const Lease& lease) noexcept;
  /// @endcond
  MEMCACHEDLOCK_HIDDEN explicit Lease(std::shared_ptr<detail::LeaseView> view) noexcept;
  std::shared_ptr<detail::LeaseView> view_;

  // These keep the exported symbols and the size of the class as earlier versions had them.
  explicit Lease(std::shared_ptr<detail::Holding> unused) noexcept;
  std::shared_ptr<detail::Holding> unused_;
};

}  // namespace memcachedlock
