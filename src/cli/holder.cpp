#include "cli/holder.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <charconv>
#include <iterator>
#include <tuple>

#include "cli/show.hpp"
#include "cli/streams.hpp"

namespace memcachedlock::cli {

Holder Holder::parse(const std::string& text) {
  const std::size_t colon = text.rfind(':');
  if (colon != std::string::npos && colon > 0) {
    Holder holder{text.substr(0, colon)};
    const char* const end = text.data() + text.size();
    const auto result = std::from_chars(text.data() + colon + 1, end, holder.pid);
    if (result.ptr == end && holder.pid > 0) return holder;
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

  // If waiters take and release the first replica of a majority lock during a listing, that lock
  // can be listed twice or not at all. A second listing makes a miss unlikely.
  Listing listing = list_all_servers(client, scope, time_limit / 2);
  if (listing.exit_status == status::success) {
    Listing again = list_all_servers(client, scope, time_limit / 2);
    std::ranges::move(again.locks, std::back_inserter(listing.locks));
    listing.exit_status = again.exit_status;
  }
  std::ranges::sort(listing.locks, {}, [&](const LockStatus& lock) {
    return std::tuple<const std::string&, const std::string&, bool>(lock.key, lock.item,
                                                                    !is_held(lock));
  });
  const auto duplicates = std::ranges::unique(listing.locks, {}, &LockStatus::item);
  listing.locks.erase(duplicates.begin(), duplicates.end());

  // A majority lock is listed with whoever has its first replica. That can be a waiter, whereas
  // inspect() finds the process that has a quorum.
  for_each_lock(listing, [&](std::size_t index) {
    LockStatus& listed = listing.locks[index];
    if (is_held(listed)) return;
    auto inspected = inspect(client, listed.key);
    if (inspected && inspected->item == listed.item) listed = *std::move(inspected);
  });
  std::erase_if(listing.locks, [&](const LockStatus& lock) { return !is_held(lock); });
  return listing;
}

void warn_of_no_locks(const Holder& holder, const Listing& listing) {
  const bool is_complete = listing.exit_status == status::success;
  warn(fmt::format(
      fmt::runtime(is_complete ? "{} holds no locks; list shows the current holders"
                               : "no locks of {} were found, but the search is incomplete"),
      printable(holder.to_string())));
}

}  // namespace memcachedlock::cli
