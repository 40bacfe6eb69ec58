#include "hot_key.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <atomic>
#include <memory>
#include <optional>
#include <utility>
#include <vector>

#include "../base/event_buffer.hpp"
#include "../platform/shared_by_name.hpp"
#include "../platform/thread_guards.hpp"
#include "../spec/lifetimes.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

struct HotKeyWrite {
  const RecordWrite& write;
  Snapshot found = {};
  [[nodiscard]] static std::size_t size() noexcept { return 1; }
};

/// The state shared by the threads of one client that are currently writing to the same key.
struct HotKeyBatcher {
  Combiner<HotKeyWrite, 128> writers{1};
  std::atomic<Clock::time_point> last_response_at{};
  // The number of holders and waiters of the lock. Only the thread that sends a batch accesses it.
  std::size_t entry_count = 0;
};

void send_hot_key_writes(Server& server, HotKeyBatcher& batcher,
                         std::span<HotKeyWrite* const> batched_writes) {
  std::vector<RecordWrite> writes;
  writes.reserve(batched_writes.size());
  for (const HotKeyWrite* const batched_write : batched_writes) {
    // The lock may have reached its maximum number of holders and waiters since this write was
    // prepared. A write that would add another one is then replaced by a read.
    const bool adds_entry = batched_write->write.becomes_read_on_retry;
    const bool would_overfill_record = adds_entry && batcher.entry_count++ >= max_record_entries;
    writes.push_back(would_overfill_record ? RecordWrite{.key = batched_write->write.key}
                                           : batched_write->write);
  }
  std::vector<Snapshot> found = server.records().write_and_read_all(writes);
  batcher.last_response_at = Clock::now();
  parse_hot_key_logs(writes, found);
  const std::optional<Item>& item = found.back().lock;
  const bool is_parsed = item && item->parsed && item->parsed->record;
  batcher.entry_count = is_parsed ? item->parsed->record->entries.size() : 0;
  if (should_compact(item) && compact_log(server, *writes.back().key, *item, no_limit)) {
    Record& record = *item->parsed->record;
    // All threads in this batch share the parsed record. Update its count of log operations to
    // reflect the compaction, so that they do not compact the log again.
    record.op_count = record.entries.size();
  }
  for (std::size_t index = 0; index < batched_writes.size(); ++index)
    batched_writes[index]->found = std::move(found[index]);
}

bool log_needs_compaction(const std::optional<Record>& record) {
  return record && !record->entries.empty() && record->needs_compaction();
}

}  // namespace

Snapshot write_record(Server& server, const RecordWrite& write, bool expects_many_holders) {
  if (!expects_many_holders || !is_foreground_thread())
    return server.records().write_and_read(write);
  const NoCancellation no_cancellation;
  const EventBuffer
      event_buffer;  // Defer observer calls, because an observer may write to the same key.
  const auto batcher =
      shared_by_name<HotKeyBatcher>(fmt::format("{} {}", fmt::ptr(&server), write.key->item()));
  std::optional<FailFastScope> fail_fast_scope;
  if (!FailFastScope::is_active()) fail_fast_scope.emplace(Clock::now());
  const auto send = [&](std::span<HotKeyWrite* const> batched_writes) {
    send_hot_key_writes(server, *batcher, batched_writes);
  };
  HotKeyWrite own_write{write};
  const ConnectionWait limit{Clock::now(), server.options().operation_timeout,
                             &batcher->last_response_at};
  if (batcher->writers.run(own_write, OptimizeFor::latency, limit, send))
    return std::move(own_write.found);
  return server.records().write_and_read(write);
}

void parse_hot_key_logs(std::span<const RecordWrite> writes, std::span<Snapshot> found) {
  for (std::size_t first = 0; first < writes.size(); ++first) {
    const Key& key = *writes[first].key;
    const std::optional<Item>& item = found[first].lock;
    if (!item || item->parsed || found[first].matches_sent_value ||
        !KeyStats::of(key).has_many_holders())
      continue;
    const auto parsed = std::make_shared<ParsedLog>(item->value);
    for (std::size_t index = first; index < writes.size(); ++index) {
      if (writes[index].key->item() == key.item()) found[index].lock->parsed = parsed;
    }
  }
}

bool should_compact(const std::optional<Item>& item) {
  return item && item->parsed && log_needs_compaction(item->parsed->record);
}

/// A `cas` fails if another client appends first. A few attempts are still enough, because every
/// client that sees a long log stops appending while it tries to compact.
bool compact_log(Server& server, const Key& key, const Item& item, milliseconds limit) try {
  constexpr int max_attempts = 4;
  const auto deadline = Clock::now() + std::min(limit, server.options().operation_timeout);
  std::optional<Record> record = item.parsed->record;
  Cas cas = item.cas;
  for (int attempt = 0; attempt < max_attempts && Clock::now() < deadline; ++attempt) {
    const RecordWrite rewrite{.key = &key,
                              .command = Command::cas,
                              .record = &*record,
                              .lifetime = lifetime_for_longest_lease(*record),
                              .cas = cas};
    const Snapshot response = server.records().write_and_read(
        rewrite, std::chrono::ceil<milliseconds>(deadline - Clock::now()));
    if (response.matches_sent_value || !response.lock) return true;
    record = Record::parse(response.lock->value);
    if (!log_needs_compaction(record)) return true;
    cas = response.lock->cas;
  }
  return false;
} catch (const Error&) {
  return false;
}

}  // namespace memcachedlock::detail
