// Confines the failure of one node behind a proxy to the keys on that node. These decisions ensure
// progress rather than safety.
//
// A proxy reports a failed node with SERVER_ERROR, which fails only its own request and leaves the
// circuit breaker closed. The node counts as *hung* if that error is slow, and as *dead* otherwise.
//
// The client cannot tell which node stores a key. A request for a key on a hung node blocks its
// thread for the proxy's whole timeout, and one such key fails every request that contains it. So
// while a node is failing, work that can wait is sent only for keys that are known to be healthy,
// and a background probe tests the other keys.
#pragma once

#include <atomic>
#include <chrono>
#include <cstddef>
#include <memory>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <unordered_map>

#include "../platform/clock.hpp"
#include "../platform/mutex.hpp"
#include "../platform/process.hpp"
#include "memcachedlock/client_options.hpp"
#include "memcachedlock/servers.hpp"

namespace memcachedlock::detail {

/// Tracks the health of the items behind one proxy. Thread-safe.
class NodeFailures : public std::enable_shared_from_this<NodeFailures> {
 public:
  static constexpr std::size_t max_remembered_items = 32'768;

  NodeFailures(ServerAddress proxy, const ClientOptions& options);

  /// While this is true, the requests of different callers must not be combined, and every release
  /// must wait for its response.
  [[nodiscard]] bool is_any_recent() const noexcept {
    const auto until = failing_until_.load();
    return until != Clock::time_point{} && Clock::now() < until;
  }
  /// Records a SERVER_ERROR that took `latency` to arrive.
  void note_failure(Clock::duration latency) noexcept;
  /// Records the items of a request that has failed after `latency`. Call note_failure() first.
  void note_failed_items(std::span<const std::string> items, Clock::duration latency) noexcept;
  void note_healthy_item(const std::string& item) noexcept;

  /// Whether an acquire should fail without sending a request.
  [[nodiscard]] bool skips_acquire(const std::string& item, bool is_fail_open) noexcept;
  enum class Verdict { send, wait_for_probe, node_has_failed };
  /// Decides whether a background renewal or removal, which is useless after `needed_by`, may be
  /// sent now. Unless `should_retest` is set, a failed item is probed again only after another item
  /// has recovered. A failed release always asks for a retest, or its key would stay locked on a
  /// recovered node while another node is down. The removals after failed acquires retest only a
  /// sample, which bounds the rate of probes.
  [[nodiscard]] Verdict decide_background_request(const std::string& item,
                                                  Clock::time_point needed_by,
                                                  bool should_retest = true) noexcept;

 private:
  class Probe;
  /// An item is suspect if a request failed that also contained other items, or if its error was
  /// slow and needs confirmation.
  enum class Health { unknown, suspect, failed, healthy };
  struct ItemState {
    Health health = Health::unknown;
    Clock::time_point noted_at{};
  };
  struct State {
    [[nodiscard]] ItemState find(const std::string& item) const MCL_REQUIRES(mutex);
    void set(const std::string& item, Health health) MCL_REQUIRES(mutex);
    void forget_all() MCL_REQUIRES(mutex);

    Mutex mutex;
    // Both maps are keyed by the item's hash. When `newer` is full, it replaces `older`.
    std::unordered_map<std::size_t, ItemState> newer MCL_GUARDED_BY(mutex);
    std::unordered_map<std::size_t, ItemState> older MCL_GUARDED_BY(mutex);
    std::set<std::string> items_to_probe MCL_GUARDED_BY(mutex);
    std::string last_failed_item MCL_GUARDED_BY(mutex);
    Clock::time_point last_recovery_at MCL_GUARDED_BY(mutex){};
    std::weak_ptr<Probe> probe MCL_GUARDED_BY(mutex);
  };

  [[nodiscard]] bool is_slow(Clock::duration latency) const noexcept;
  /// Whether an error that has just arrived was slow, but may have come from a dead node during a
  /// pause of this process or the proxy.
  [[nodiscard]] bool needs_confirmation(Clock::duration latency) const noexcept;
  /// Returns what is known about the item, and has it probed unless it is healthy.
  ItemState look_up_and_probe(const std::string& item, bool should_retest = true) noexcept;

  const ServerAddress proxy_;
  const std::optional<TlsOptions> tls_;
  const std::chrono::milliseconds connect_timeout_;
  const std::chrono::milliseconds operation_timeout_;
  std::atomic<Clock::time_point> failing_until_{};
  std::atomic<Clock::time_point> hung_until_{};
  // According to the last probe, a request sent before this time should fail quickly if it fails.
  std::atomic<Clock::time_point> fails_fast_until_{};
  PerProcess<State> state_;
};

}  // namespace memcachedlock::detail
