// The release of leases: of one key or several, at one server or at a majority.
#pragma once

#include "memcachedlock/release.hpp"
#include "server_batches.hpp"

namespace memcachedlock::detail {

/// Releases leases. Call run() or step() until all is sent, and then finish().
class ReleaseOperation final : public ServerBatches<ReleaseCall> {
 public:
  /// Throws std::bad_alloc, but not for one key. Nothing is released then.
  ReleaseOperation(KeyLeases leases, ReleaseOptions options);

  /// Returns the worst outcome of all keys.
  [[nodiscard]] Release finish() noexcept;
  /// Leaves the batches that are not sent yet to background threads, and finishes.
  void abandon() noexcept;

 private:
  void send(std::span<ReleaseCall> batch) noexcept override;

  ReleaseOptions options_;
};

/// Releases the leases in the calling thread, and returns the worst outcome. Works without memory.
Release release(KeyLeases leases, ReleaseOptions options) noexcept;

}  // namespace memcachedlock::detail
