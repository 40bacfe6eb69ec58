#include "make_keys.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <numeric>
#include <utility>

#include "check_options.hpp"
#include "memcachedlock/lock_set.hpp"

namespace memcachedlock::detail {

namespace {

/// Warns if the application has set `max_hold` but the lock ignores it, because its lease is not
/// renewed.
void warn_if_max_hold_ignored(std::chrono::milliseconds max_hold, const SharedSpec& spec) {
  if (max_hold == spec->options.max_hold) return;
  RoutedLock(spec).warn(
      WarningKind::ignored_option,
      "LockOptions::max_hold has no effect on \"{}\", whose lease expires after its "
      "timeout; set renew too",
      spec->key.text());
}

}  // namespace

std::shared_ptr<const LockKeys> make_single_lock_keys(std::shared_ptr<Cluster> cluster,
                                                      std::string_view key,
                                                      const LockOptions& options, LockType type,
                                                      FirstLease first_lease) {
  Key name(cluster->options().prefix, options.scope, key);
  check_options(options, type);
  cluster->coordination().check_lock_options(options);
  auto keys = std::make_shared<LockKeys>();
  keys->specs = SmallArray<SharedSpec>(1);
  keys->specs[0] = std::make_shared<const LockSpec>(std::move(cluster), std::move(name), options,
                                                    type, first_lease);
  warn_if_max_hold_ignored(options.max_hold, keys->specs[0]);
  return keys;
}

std::shared_ptr<const LockKeys> make_key_set(const std::shared_ptr<Cluster>& cluster,
                                             std::vector<std::string> keys,
                                             const LockOptions& options, LockType type,
                                             FirstLease first_lease) {
  if (keys.empty()) throw InvalidKey("a multi-key lock needs at least one key");
  check_options(options, type);
  cluster->coordination().check_lock_options(options);

  // Sort the keys by memcached item name and drop duplicates. All clients then lock keys in the
  // same order, so sets cannot deadlock.
  std::vector<Key> names;
  names.reserve(keys.size());
  for (const std::string& key : keys)
    names.emplace_back(cluster->options().prefix, options.scope, key);
  std::vector<std::size_t> order(keys.size());
  std::ranges::iota(order, 0);
  const auto item_of = [&](std::size_t index) -> std::string_view { return names[index].item(); };
  std::ranges::stable_sort(order, {}, item_of);
  for (std::size_t position = 1; position < order.size(); ++position) {
    if (item_of(order[position]) == item_of(order[position - 1])) keys[order[position]].clear();
  }
  std::erase_if(order, [&](std::size_t index) { return keys[index].empty(); });
  std::erase(keys, std::string_view());
  if (keys.size() > LockSet::max_keys) {
    throw InvalidKey(fmt::format("too many keys for a multi-key lock: {}, but the limit is {}",
                                 keys.size(), LockSet::max_keys));
  }

  // A provisional lease is short, and a large set takes several requests to acquire. Multiply the
  // lease duration by the number of requests, so that the first key does not expire before the last
  // one is acquired.
  const auto acquire_request_count =
      static_cast<int>((keys.size() - 1) / max_locks_per_request + 1);
  if (first_lease.is_unexposed) first_lease.length *= acquire_request_count;

  auto set = std::make_shared<LockKeys>();
  *set = {SmallArray<SharedSpec>(order.size()), true, std::move(keys)};
  std::ranges::transform(order, set->specs.begin(), [&](std::size_t index) {
    return std::make_shared<const LockSpec>(cluster, std::move(names[index]), options, type,
                                            first_lease);
  });
  warn_if_max_hold_ignored(options.max_hold, set->specs[0]);
  return set;
}

}  // namespace memcachedlock::detail
