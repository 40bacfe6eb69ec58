#include "cli/lock_monitor.hpp"

#include <utility>

#include "cli/each_server.hpp"
#include "cli/listing.hpp"
#include "cli/show.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::cli {

namespace {

// A listing reads the names of all items, and a large cache has hundreds of millions.
constexpr std::chrono::minutes listing_timeout{10};
// The history of a lock that has been free for this many updates is dropped.
constexpr int max_idle_updates = 10;

ServerSample sample_of(const MemcachedClient& client, const ServerAddress& server) {
  ServerSample sample;
  sample.name = server.to_string();
  try {
    sample.locks = list_server(client, server, listing_timeout);
    sample.reservations.read(client, sample.locks);
    sample.awaited_items = detail::read_awaited_items(client, server, sample.locks);
    sample.traffic = traffic(client, server);
    sample.guard_left = detail::read_restart_guard_left(client, server);
  } catch (const Error& error) {
    sample.error = error_message(error);
  }
  return sample;
}

/// Returns whether the server's counters were reset, for example by a restart.
bool were_counters_reset(const Traffic& before, const Traffic& now) {
  return now.uptime < before.uptime || now.reads < before.reads || now.writes < before.writes ||
         now.swaps < before.swaps || now.refused_swaps < before.refused_swaps ||
         now.evictions < before.evictions;
}

std::map<std::string, double> rates(const Traffic& before, const Traffic& now,
                                    std::chrono::nanoseconds time) {
  const double seconds = std::chrono::duration<double>(time).count();
  const auto rate = [&](std::uint64_t Traffic::* counter) {
    return static_cast<double>(now.*counter - before.*counter) / seconds;
  };
  return {{"reads", rate(&Traffic::reads)},
          {"writes", rate(&Traffic::writes)},
          {"swaps", rate(&Traffic::swaps)},
          {"refused", rate(&Traffic::refused_swaps)},
          {"evictions", rate(&Traffic::evictions)}};
}

}  // namespace

void LockMonitor::update() {
  const auto now = Clock::now();
  const auto query = [&](const ServerAddress& server) { return sample_of(client_, server); };
  for (auto& response : query_each_server(client_, milliseconds::max(), query)) {
    ServerSample new_sample = response.get();
    ServerSample& sample = samples_[new_sample.name];
    if (sample.traffic && new_sample.traffic &&
        !were_counters_reset(*sample.traffic, *new_sample.traffic)) {
      new_sample.rates = rates(*sample.traffic, *new_sample.traffic, now - updated_at_);
    }
    sample = std::move(new_sample);
    record_history(sample, now);
  }
  std::erase_if(histories_, [&](const auto& entry) {
    return update_count_ - entry.second.last_seen_update_index >= max_idle_updates;
  });
  updated_at_ = now;
  ++update_count_;
}

void LockMonitor::record_history(const ServerSample& sample, Clock::time_point now) {
  for (const LockStatus& lock : sample.locks) {
    auto [history_it, is_new_lock] = histories_.try_emplace(lock.item);
    LockHistory& history = history_it->second;
    if (is_new_lock) history.first_seen_update_index = update_count_;
    ++history.updates_while_held;
    // Release counts are comparable only while the lock has waiters. Without waiters, the record
    // may have been deleted between two updates, which resets its release count. Overlapping
    // holders each store the count that they saw at their acquisition plus one, which loses
    // releases.
    const bool has_exact_release_count =
        !lock.waiters.empty() && lock.mode == Mode::exclusive && lock.slots == 1;
    const bool can_continue_measurement =
        history.last_seen_update_index == update_count_ - 1 && history.has_exact_release_count &&
        has_exact_release_count && lock.releases >= history.releases;
    if (!can_continue_measurement) {
      history.measurement_start = now;
      history.release_count_at_start = lock.releases;
    }
    history.last_seen_update_index = update_count_;
    history.has_exact_release_count = has_exact_release_count;
    history.releases = lock.releases;
  }
}

double LockMonitor::utilization(const LockStatus& lock) const {
  const LockHistory& history = histories_.at(lock.item);
  return static_cast<double>(history.updates_while_held) /
         static_cast<double>(update_count_ - history.first_seen_update_index);
}

std::optional<double> LockMonitor::acquisition_rate(const LockStatus& lock) const {
  const LockHistory& history = histories_.at(lock.item);
  if (history.measured_release_count() == 0) return std::nullopt;
  return 1 / release_interval(history).count();
}

std::optional<HandoverLatency> LockMonitor::handover_latency(const LockStatus& lock) const {
  const LockHistory& history = histories_.at(lock.item);
  if (history.measured_release_count() == 0 || lock.usual_hold.count() == 0) return std::nullopt;
  const auto mean_release_interval =
      std::chrono::duration_cast<std::chrono::microseconds>(release_interval(history));
  const auto time = mean_release_interval - lock.usual_hold;
  // The release count may be off by one, depending on whether an update sampled it just before or
  // just after a release. That limits the precision of the mean.
  const auto uncertainty = mean_release_interval / history.measured_release_count();
  if (time < uncertainty)
    return HandoverLatency{.time = 2 * uncertainty, .is_below_resolution = true};
  return HandoverLatency{.time = time, .is_below_resolution = false};
}

std::vector<ChainedHolder> LockMonitor::visible_holders() const {
  std::vector<const LockStatus*> locks;
  ReservingHolders reserving;
  detail::AwaitedItems awaited_items;
  for (const auto& [name, sample] : samples_) {
    for (const LockStatus& lock : sample.locks) {
      locks.push_back(&lock);
      for (const Participant& holder : lock.holders)
        if (sample.reservations.contains(lock, holder)) reserving.insert(&holder);
    }
    awaited_items.insert(sample.awaited_items.begin(), sample.awaited_items.end());
  }
  std::vector<ChainedHolder> rows = root_causes_first(locks, reserving, awaited_items);
  std::erase_if(rows, [&](const ChainedHolder& row) { return !scope_.contains(*row.lock); });
  return rows;
}

}  // namespace memcachedlock::cli
