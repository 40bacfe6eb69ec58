// The result of an acquire at one server, before it becomes a lease.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "../rules/grant_check.hpp"
#include "../rules/handoff_decision.hpp"
#include "../spec/lock_spec.hpp"
#include "home_servers.hpp"

namespace memcachedlock::detail {

/// A lock that was granted to an acquire at one server. `acquisition_id` names its entry in
/// `record`.
struct Granted {
  RoutedLock lock;
  std::string acquisition_id;
  Record record;
  Cas cas;
  HomeServer home;
  /// Identifies the run of the memcached process, so it changes when the server restarts.
  std::uint64_t incarnation = 0;
  std::uint64_t fencing_epoch = 0;  ///< the first part of the fencing token
  /// It lasts at most 2 s (`confirmation_grace`) until the holder has confirmed the grant.
  LeaseTerm lease = {};
  bool confirmed = true;
  /// Whether the lock comes straight from the previous holder, so that no response of memcached has
  /// shown this grant. It then has no fencing token until its first renewal.
  bool is_unverified = false;
  /// The entries that were ahead of a waiter that got a direct handoff. All have finished, but the
  /// record may still show them.
  std::vector<std::string> finished_ids = {};
  Cohort cohort = {};
  bool needs_no_other_server = true;  ///< the lock need not be held at another server
  /// The number of writes to the entry that got no response and may still take effect.
  unsigned unacked_writes = 0;

  /// Returns the fencing token that all processes of a named owner share, or {0, 0} if there is
  /// none yet.
  [[nodiscard]] FencingToken named_owner_token() const;
  [[nodiscard]] bool is_nearly_expired() const { return lease.is_nearly_expired(Clock::now()); }
  /// Releases a grant that will not be used. If the server does not respond, the entry is removed
  /// in the background.
  void remove_now() noexcept;
  void remove_async() const noexcept;
};

}  // namespace memcachedlock::detail
