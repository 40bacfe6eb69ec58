// Extends the leases of one or more keys. Each key is held at a single server or, for a majority
// lock, at two or three servers. The lease at each server is called a replica.
#pragma once

#include <chrono>
#include <optional>

#include "server_batches.hpp"

namespace memcachedlock::detail {

/// Renews each lease for at least `length`, with one batch of requests per server. Call run(), or
/// call step() until every batch has been sent, and then call finish().
class Extension final : public ServerBatches<RenewalCall> {
 public:
  Extension(KeyLeases leases, std::chrono::milliseconds length, ExtendReason reason);

  /// Returns when to call run() or step() again, or nothing if it is time to call finish(). If the
  /// failure of one server has cost a majority lock its quorum, this waits for the repair that the
  /// extension has started, and then repeats all requests once. REQUIRES: all batches were sent.
  [[nodiscard]] std::optional<Clock::time_point> schedule_retry();

  /// Returns false if any key is lost or has no lease. Otherwise, throws Unavailable or ServerError
  /// if a key could not be extended, in which case its previous lease remains valid.
  [[nodiscard]] bool finish();

 private:
  void send(std::span<RenewalCall> batch) noexcept override;

  const Clock::time_point began_at_ = Clock::now();
  const std::chrono::milliseconds length_;
  const ExtendReason reason_;
  const bool has_lease_for_every_key_;  // False if any of the leases was null.
  bool has_retried_ = false;
};

/// Returns when to extend `lease` next: after half of its remaining time. An acquire uses this to
/// keep the keys that it already holds while it waits for others.
[[nodiscard]] Clock::time_point next_extension_time(const KeyLease& lease);

}  // namespace memcachedlock::detail
