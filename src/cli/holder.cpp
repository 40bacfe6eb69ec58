#include "cli/holder.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <charconv>
#include <chrono>
#include <iterator>
#include <optional>
#include <set>
#include <string_view>
#include <tuple>

#include "cli/show.hpp"
#include "cli/streams.hpp"
#include "memcachedlock/detail/process_id.hpp"

namespace memcachedlock::cli {

namespace {

/// Removes a colon and a positive number from the end of `text`, and returns the number.
std::optional<int> pop_id(std::string_view& text) {
  const std::size_t colon = text.rfind(':');
  if (colon == std::string_view::npos || colon == 0) return std::nullopt;
  int id = 0;
  const char* const end = text.data() + text.size();
  if (std::from_chars(text.data() + colon + 1, end, id).ptr != end || id <= 0) return std::nullopt;
  text = text.substr(0, colon);
  return id;
}

}  // namespace

Holder Holder::parse(const std::string& text) {
  std::string_view host = text;
  if (const auto last_id = pop_id(host)) {
    const int pid = pop_id(host).value_or(*last_id);
    return {std::string(host), pid};
  }
  throw UsageError(fmt::format(
      "--holder: \"{}\" is not a holder; write HOST:PID, as in the column HOLDER of list", text));
}

Listing list_locks_of(const Holder& holder, const MemcachedClient& client, const std::string& scope,
                      milliseconds time_limit) {
  const auto is_held = [&](const LockStatus& lock) {
    return std::ranges::any_of(lock.holders,
                               [&](const Participant& one) { return holder.is(one); });
  };

  const auto deadline = std::chrono::steady_clock::now() + time_limit;
  // The holder of a majority lock lacks its first replica only if another server can replace it.
  const bool may_lack_first_replica = client.servers().size() > 1;

  // If waiters take and release the first replica of a majority lock during a listing, that lock
  // can be listed twice or not at all. A second listing makes a miss unlikely.
  Listing listing = list_all_servers(client, scope, time_limit / 2);
  if (may_lack_first_replica && listing.exit_status == status::success) {
    Listing again = list_all_servers(client, scope, time_limit / 2);
    std::ranges::move(again.locks, std::back_inserter(listing.locks));
    listing.exit_status = again.exit_status;
  }
  std::ranges::sort(listing.locks, {}, [&](const LockStatus& lock) {
    return std::tuple<const std::string&, const std::string&, bool>(lock.key, lock.item,
                                                                    !is_held(lock));
  });
  std::set<std::string> seen_items;
  std::erase_if(listing.locks,
                [&](const LockStatus& lock) { return !seen_items.insert(lock.item).second; });

  // A majority lock is listed with whoever has its first replica. That can be a waiter, whereas
  // inspect() finds the process that has a quorum.
  const auto find_quorum_holder = [&](std::size_t index) {
    LockStatus& listed = listing.locks[index];
    if (is_held(listed)) return;
    if (std::chrono::steady_clock::now() > deadline)
      throw Unavailable(
          "the time limit ended before all locks were inspected; raise --within of list, or select "
          "a --scope");
    if (auto inspected = inspect_again(client, listed)) listed = *std::move(inspected);
  };
  if (may_lack_first_replica) for_each_lock(listing, find_quorum_holder);
  std::erase_if(listing.locks, [&](const LockStatus& lock) { return !is_held(lock); });

  // The state of a lock with several holders is that of its first one.
  for_each_lock(listing, [&](std::size_t index) {
    LockStatus& lock = listing.locks[index];
    if (lock.holders.size() == 1) return;
    const std::vector<Participant> reserving = reserving_holders(client, lock);
    lock.reserved = std::ranges::all_of(lock.holders, [&](const Participant& one) {
      return !holder.is(one) || std::ranges::count(reserving, one) > 0;
    });
  });
  return listing;
}

std::vector<LockStatus> with_holder_first(const Holder& holder, std::vector<LockStatus> locks) {
  const auto is_holder = [&](const Participant& one) { return holder.is(one); };
  for (LockStatus& lock : locks) std::ranges::stable_partition(lock.holders, is_holder);
  return locks;
}

LocksByProcess group_by_process(const Holder& holder, const std::vector<LockStatus>& locks) {
  LocksByProcess groups;
  for (const LockStatus& lock : locks) {
    std::set<std::string> process_ids;
    for (const Participant& one : lock.holders) {
      if (holder.is(one)) process_ids.emplace(detail::process_id_of(one.acquisition_id()));
    }
    for (const std::string& process_id : process_ids) {
      LockStatus& copy = groups[process_id].emplace_back(lock);
      std::ranges::stable_partition(copy.holders, [&](const Participant& one) {
        return detail::process_id_of(one.acquisition_id()) == process_id;
      });
    }
  }
  return groups;
}

void warn_of_no_locks(const Holder& holder, const std::string& scope, const Listing& listing) {
  const std::string name = printable(holder.to_string());
  if (listing.exit_status != status::success)
    return warn("no locks of " + name + " were found, but the search is incomplete");
  warn(name + (scope.empty() ? " holds no locks; list shows the current holders"
                             : " holds no locks in this scope; omit --scope to search all scopes"));
}

}  // namespace memcachedlock::cli
