// Confines the failure of one node behind a proxy to the keys on that node (PROTOCOL.md,
// "Best-effort mode"). The client does not know which keys those are until they fail.
#pragma once

#include <atomic>
#include <chrono>
#include <map>
#include <string>

#include "../base/failure.hpp"
#include "../platform/clock.hpp"
#include "../platform/fork_guarded.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

/// Remembers the recent NodeUnavailable errors of one proxy. Thread-safe.
class NodeFailures {
 public:
  void note_failure() noexcept { last_failure_at_.store(Clock::now()); }
  /// While this is true, different keys must not share a request, because the proxy fails a whole
  /// request if one of its keys is on the failed node.
  [[nodiscard]] bool is_any_recent() const noexcept {
    const auto failed_at = last_failure_at_.load();
    return failed_at != Clock::time_point{} && Clock::now() < failed_at + std::chrono::seconds(10);
  }

  /// Skips `key` for four times as long as its request took to fail, so that the keys of a hung
  /// node leave most connections to the other keys.
  void skip_key(const Key& key, const NodeUnavailable& error) {
    const auto now = Clock::now();
    const auto keys = skipped_keys_.lock();
    std::erase_if(*keys, [&](const auto& skipped) { return skipped.second.until <= now; });
    keys->insert_or_assign(key.item(), SkippedKey{now + 4 * error.latency, error});
  }
  void throw_if_key_is_skipped(const Key& key) {
    if (!is_any_recent()) return;
    const auto keys = skipped_keys_.lock();
    const auto found = keys->find(key.item());
    if (found != keys->end() && Clock::now() < found->second.until)
      throw NodeUnavailable(found->second.error);
  }

 private:
  struct SkippedKey {
    Clock::time_point until;
    NodeUnavailable error;
  };

  std::atomic<Clock::time_point> last_failure_at_{};
  ForkGuarded<std::map<std::string, SkippedKey>> skipped_keys_;
};

}  // namespace memcachedlock::detail
