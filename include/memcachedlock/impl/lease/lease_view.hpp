// The interface behind the public class Lease.
#pragma once

#include <chrono>
#include <map>
#include <stop_token>
#include <string>
#include <string_view>

#include "../spec/lock_spec.hpp"
#include "memcachedlock/fencing_token.hpp"

namespace memcachedlock::detail {

inline constexpr const char* short_lease_advice =
    "increase the lease duration (timeout), or set renew";
inline constexpr const char* missed_unlock_advice =
    "check whether an unlock() is missing, because every lock() needs one, even if owns_lock() is "
    "false";

/// The queries that code running under a lock can make about the lease of one key (KeyLease), of
/// several keys (SetLease) or of none (UnheldLease). Thread safe. No method sends a request.
class LeaseView {
 public:
  virtual ~LeaseView() = default;
  LeaseView(const LeaseView&) = delete;
  LeaseView& operator=(const LeaseView&) = delete;

  /// Returns the configuration of the first key's lock. All keys have the same prefix and scope.
  [[nodiscard]] virtual const LockSpec& spec() const noexcept = 0;
  /// See Lease::key_space().
  [[nodiscard]] virtual std::string key_space() const {
    return Key(spec().cluster->options().prefix, spec().options.scope, "*").item();
  }
  [[nodiscard]] virtual bool is_held() const = 0;
  [[nodiscard]] virtual std::chrono::milliseconds remaining() const = 0;
  /// Returns the lease's single fencing token. Throws InvalidKey if there are several.
  [[nodiscard]] virtual FencingToken single_fencing_token() const = 0;
  /// Throws InvalidKey if `key` is not covered by the lease, or has several fencing tokens.
  [[nodiscard]] virtual FencingToken token_of(std::string_view key) const = 0;
  [[nodiscard]] virtual std::map<std::string, FencingToken> fencing_tokens() const = 0;
  [[nodiscard]] virtual std::map<std::string, FencingToken> tokens_to_fence() const {
    return fencing_tokens();
  }
  /// Returns a token that is stopped when the lock is lost. Also starts a background task that
  /// stops the token shortly before the lease expires.
  [[nodiscard]] virtual std::stop_token lost() = 0;
  /// Returns whether the calling thread is inside a stop callback of a token from lost().
  [[nodiscard]] virtual bool is_reporting_loss() const = 0;
  /// Returns the likely cause of a loss and what to do about it. Call only after a loss.
  [[nodiscard]] virtual std::string loss_advice() const = 0;
  /// Warns if the lease was lost, unless the application has already been told.
  virtual void warn_if_lost() noexcept = 0;
  /// Lets the release free the key immediately, even if the minimum lock time
  /// (LockOptions::at_least) has not elapsed.
  virtual void waive_at_least() noexcept = 0;

 protected:
  LeaseView() = default;
};

}  // namespace memcachedlock::detail
