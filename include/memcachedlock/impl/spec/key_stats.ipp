#include "key_stats.hpp"

#include <algorithm>
#include <array>

#include "../platform/clock.hpp"
#include "../platform/process.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::microseconds;
using std::chrono::nanoseconds;

// How long an observation, such as contention, remains valid.
constexpr nanoseconds hint_lifetime = std::chrono::seconds(1);

std::int64_t now_ns() { return nanoseconds(Clock::now().time_since_epoch()).count(); }

bool is_recent(const std::atomic<std::int64_t>& time_ns) {
  const auto noted_at = time_ns.load(std::memory_order_relaxed);
  return noted_at != 0 && now_ns() - noted_at < hint_lifetime.count();
}

/// Packs 32 bits of the item's hash and `number` into one value that can be stored atomically.
std::uint64_t tag_with_item(std::size_t item, std::uint32_t number) {
  constexpr unsigned half_word_bits = 32;
  // Multiplicative hashing spreads a small hash over the upper bits.
  const std::uint64_t hash = item * 0x9e3779b97f4a7c15U;
  return (hash >> half_word_bits << half_word_bits) | number;
}

/// Returns the monotonic time in milliseconds, truncated to 32 bits, so it wraps around after 49
/// days.
std::uint32_t now_ms() { return static_cast<std::uint32_t>(now_ns() / 1'000'000); }

}  // namespace

KeyStats& KeyStats::of_hash(std::size_t key_hash) {
  // The table is never destroyed, because locks with static storage duration may be released during
  // exit.
  static auto& table = *new std::array<KeyStats, 1024>;
  return table[key_hash % table.size()];
}

void KeyStats::note_hold(microseconds hold) {
  const HoldStatistics before = this->hold();
  const microseconds now = std::clamp(hold, microseconds(1), HoldStatistics::longest);
  if (before.typical.count() == 0) {
    learn({now, {}, 0});
    return;
  }
  const microseconds deviation = std::max(std::chrono::abs(now - before.typical), microseconds(1));
  const auto moving_average = [](microseconds old, microseconds added) {
    return old.count() == 0 ? added : (3 * old + added + microseconds(3)) / 4;
  };
  learn({moving_average(before.typical, now), moving_average(before.deviation, deviation), 0});
}

void KeyStats::learn(const HoldStatistics& hold) {
  if (hold.typical.count() == 0) return;
  hold_us_.store(hold.typical.count(), std::memory_order_relaxed);
  deviation_us_.store(hold.deviation.count(), std::memory_order_relaxed);
}

HoldStatistics KeyStats::hold() const {
  return {microseconds(hold_us_.load(std::memory_order_relaxed)),
          microseconds(deviation_us_.load(std::memory_order_relaxed)), 0};
}

HoldStatistics KeyStats::hold_stats_after_release(const HoldStatistics& before) const {
  HoldStatistics now = hold();
  now.releases = before.releases + 1;
  return now;
}

void KeyStats::note_contention(std::size_t waiters) {
  contended_at_ns_.store(now_ns(), std::memory_order_relaxed);
  waiters_.store(static_cast<std::uint32_t>(waiters), std::memory_order_relaxed);
}

bool KeyStats::contended() const { return is_recent(contended_at_ns_); }

/// If the requests of several threads overlap, the last call wins.
void KeyStats::begin_request() { requested_at_ns_.store(now_ns(), std::memory_order_relaxed); }

void KeyStats::end_request() { requested_at_ns_.store(0, std::memory_order_relaxed); }

bool KeyStats::has_request_in_flight() const { return is_recent(requested_at_ns_); }

std::size_t KeyStats::waiters() const { return waiters_.load(std::memory_order_relaxed); }

void KeyStats::note_record(std::size_t item) {
  tagged_record_seen_at_.store(tag_with_item(item, now_ms()), std::memory_order_relaxed);
}

void KeyStats::forget_record() { tagged_record_seen_at_.store(0, std::memory_order_relaxed); }

bool KeyStats::is_known_record(std::size_t item) const {
  constexpr auto longest = std::chrono::duration_cast<std::chrono::milliseconds>(hint_lifetime);
  const std::uint64_t known = tagged_record_seen_at_.load(std::memory_order_relaxed);
  const auto noted_at = static_cast<std::uint32_t>(known);
  return known == tag_with_item(item, noted_at) && now_ms() - noted_at < longest.count();
}

void KeyStats::note_free_capacity(std::size_t item, Capacity capacity) {
  tagged_free_capacity_.store(capacity == 0 ? 0 : tag_with_item(item, capacity),
                              std::memory_order_relaxed);
}

bool KeyStats::had_room_for(std::size_t item, Capacity capacity) const {
  return tagged_free_capacity_.load(std::memory_order_relaxed) == tag_with_item(item, capacity) &&
         is_known_record(item);
}

void KeyStats::note_record_size(const Record& found) {
  constexpr std::size_t hot_key_holders = 8;
  const std::size_t obsolete = found.entries.empty() ? 0 : found.obsolete_ops();
  obsolete_op_ratio_.store(obsolete / found.obsolete_ops_allowed(), std::memory_order_relaxed);
  if (found.holders() >= hot_key_holders)
    many_holders_at_ns_.store(now_ns(), std::memory_order_relaxed);
}

bool KeyStats::has_many_holders() const { return is_recent(many_holders_at_ns_); }

void KeyStats::note_near_expiry() { obsolete_op_ratio_.fetch_add(10, std::memory_order_relaxed); }

microseconds KeyStats::take_compaction_delay() {
  constexpr std::size_t max_doublings = 9;
  const std::size_t excess = obsolete_op_ratio_.exchange(0, std::memory_order_relaxed);
  if (excess < 2) return microseconds(0);
  return random_time_below(microseconds(2'000LL << std::min(excess - 2, max_doublings)));
}

void KeyStats::note_holder_server_list(std::size_t list_hash) {
  holder_list_hash_.store(list_hash, std::memory_order_relaxed);
}
bool KeyStats::was_held_with_server_list(std::size_t list_hash) const {
  return holder_list_hash_.load(std::memory_order_relaxed) == list_hash;
}

}  // namespace memcachedlock::detail
