// The coordination of best-effort mode (PROTOCOL.md, "Best-effort mode").
#pragma once

#include "coordination.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

/// Trusts the client's own server list and ignores restarts, so it never sends a request. Its
/// admissions have no metadata, cache generation or fencing epoch.
class BestEffortCoordination final : public Coordination {
 public:
  void check_lock_options(const LockOptions& options) const override {
    if (options.majority)
      throw InvalidOption(
          "best-effort mode does not support majority locks, because it cannot keep their replicas "
          "on separate servers; use the default mode with three dedicated servers");
    if (options.restart_guard == RestartGuard::strict)
      throw InvalidOption(
          "best-effort mode does not support RestartGuard::strict, because it does not detect "
          "restarts; use the default mode with a dedicated server");
  }
  RestartGuard effective_guard(RestartGuard) const override { return RestartGuard::off; }

  Admission prepare(Server&, const Key&, std::chrono::milliseconds, RestartGuard) override {
    return {.is_admitted = true};
  }
  Admission admit(Server&, const Key&, const Snapshot&, std::chrono::milliseconds,
                  RestartGuard) override {
    return {.is_admitted = true};
  }
  bool is_metadata_current(Server&, const std::optional<VersionedMetadata>&, std::uint64_t,
                           std::chrono::milliseconds) const override {
    return true;
  }
  bool allows_renewal(Server&, const std::optional<VersionedMetadata>&, std::chrono::milliseconds,
                      const Key&) override {
    return true;
  }
  void check(Server&, const std::optional<VersionedMetadata>&, const Key&) override {}
  bool check_for_list_change(const Server&, const Key&) override { return false; }
  Placement placement(Server&, const ServerMetadata*, const Key&) override {
    return {.includes_this_server = true};
  }
};

}  // namespace memcachedlock::detail
