// Releases the leases of one or more keys, each held at a single server or at a majority.
#pragma once

#include "memcachedlock/release.hpp"
#include "server_batches.hpp"

namespace memcachedlock::detail {

/// Releases a set of leases, with one batch of requests per server. Call run(), or call step()
/// until every batch has been sent, and then call finish().
class ReleaseOperation final : public ServerBatches<ReleaseCall> {
 public:
  /// May throw std::bad_alloc if there are several keys, in which case nothing is released.
  ReleaseOperation(KeyLeases leases, ReleaseOptions options);

  /// Returns the worst outcome of all keys.
  [[nodiscard]] Release finish() noexcept;
  /// Passes the unsent batches to background threads, and then calls finish().
  void abandon() noexcept;

 private:
  void send(std::span<ReleaseCall> batch) noexcept override;

  ReleaseOptions options_;
};

/// Releases the leases in the calling thread and returns the worst outcome. Works even when memory
/// is exhausted.
Release release(KeyLeases leases, ReleaseOptions options) noexcept;

}  // namespace memcachedlock::detail
