// The extension of leases: of one key or several, at one server or at a majority.
#pragma once

#include <chrono>

#include "server_batches.hpp"

namespace memcachedlock::detail {

/// Begins new leases of at least `length`. Call run() or step() until all is sent, and then
/// finish().
class Extension final : public ServerBatches<RenewalCall> {
 public:
  Extension(KeyLeases leases, std::chrono::milliseconds length, ExtendReason reason);

  /// Returns false if a key is lost, or has no lease. Otherwise throws Unavailable or ServerError
  /// if a key was not extended; its old lease then runs on.
  [[nodiscard]] bool finish();

 private:
  void send(std::span<RenewalCall> batch) noexcept override;

  const ExtendReason reason_;
  const bool is_complete_;  // each key has a lease
};

/// Returns when an acquire extends a lease that it keeps while it waits.
[[nodiscard]] Clock::time_point next_extension_of(const KeyLease& lease);

}  // namespace memcachedlock::detail
