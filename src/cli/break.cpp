// The `break` subcommand, for one key or for all locks of one process.
#include <fmt/format.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <nlohmann/json.hpp>
#include <string>
#include <vector>

#include "cli/commands.hpp"
#include "cli/exit_status.hpp"
#include "cli/holder.hpp"
#include "cli/reservations.hpp"
#include "cli/show.hpp"
#include "cli/streams.hpp"
#include "memcachedlock/inspect.hpp"

namespace memcachedlock::cli {

namespace {

constexpr const char* kill_advice =
    "Kill the holder first, and the command of a run --no-fork, because they would keep working.\n";
constexpr const char* reservation_advice = "Breaking a reservation lets its job run again.\n";

/// Shows `subject`, and asks the user to confirm.
bool ask_to_confirm_break(const std::string& subject, const std::string& question) {
  if (isatty(STDIN_FILENO) == 0) {
    throw UsageError(
        "break requires confirmation, but standard input is not a terminal; use --yes");
  }
  prompt(fmt::format("{}{} [y/N] ", subject, question));
  return read_confirmation();
}

enum class BreakOutcome { freed, reserved, changed, failed, canceled };

const char* name_of(BreakOutcome outcome) {
  constexpr std::array names{"freed", "reserved", "changed", "failed", "canceled"};
  return names.at(static_cast<std::size_t>(outcome));
}

/// Removes only the holder's own entries, and only those that the user has seen.
BreakOutcome break_entries_of(const Holder& holder, const MemcachedClient& client,
                              LockStatus lock) {
  std::erase_if(lock.holders, [&](const Participant& other) { return !holder.is(other); });
  // The holder may have finished its job while the user was reading the prompt.
  for (const Participant& reserving : reserving_holders(client, lock))
    std::erase(lock.holders, reserving);
  if (lock.holders.empty()) return BreakOutcome::reserved;

  return memcachedlock::break_lock(client, lock) == Broken::freed ? BreakOutcome::freed
                                                                  : BreakOutcome::changed;
}

BreakOutcome break_listed_lock(const Holder& holder, const MemcachedClient& client,
                               const LockStatus& lock) {
  // If the servers are the nodes behind a proxy, the proxy has chosen the lock's server, not the
  // client. A best-effort client does not insist on a server list.
  const auto break_at_listed_server = [&] {
    ClientOptions options = client.options();
    options.best_effort = true;
    return break_entries_of(holder, MemcachedClient(lock.server, options), lock);
  };
  try {
    const BreakOutcome outcome = break_entries_of(holder, client, lock);
    if (outcome != BreakOutcome::changed) return outcome;
  } catch (const Unavailable& error) {
    // A second attempt at the same server would free only one replica of a majority lock.
    if (error.server() != lock.server && break_at_listed_server() == BreakOutcome::freed)
      return BreakOutcome::freed;
    throw;
  }
  return break_at_listed_server();
}

std::string describe(BreakOutcome outcome, const LockStatus& lock, const Holder& holder) {
  const std::string key = printable(lock.key);
  switch (outcome) {
    case BreakOutcome::freed:
      return fmt::format("freed {}\n", key);
    case BreakOutcome::reserved:
      return fmt::format("{} stays reserved, because breaking it could let a job run twice\n", key);
    case BreakOutcome::changed:
      return fmt::format("{} is no longer held by {}\n", key, printable(holder.to_string()));
    case BreakOutcome::failed:
      return fmt::format("{} could not be freed\n", key);
    case BreakOutcome::canceled:
      break;
  }
  return {};
}

/// Returns whether one process holds all the locks, and otherwise shows the locks of each process.
bool is_one_process(const Holder& holder, const std::vector<LockStatus>& locks) {
  const LocksByProcess processes = group_by_process(holder, locks);
  if (processes.size() <= 1) return true;
  for (const auto& [id, own_locks] : processes) {
    prompt(fmt::format("The process whose acquisition IDs begin with {} holds:\n{}", printable(id),
                       format_lock_table(own_locks, /*shows_server_column=*/false, false)));
  }
  warn(fmt::format(
      "{} processes have the name {}, as after the restart of a container, so no lock was changed; "
      "use break KEY for each lock that only the crashed process holds, and let its shared locks "
      "and slots expire, because break KEY removes every holder",
      processes.size(), printable(holder.to_string())));
  return false;
}

/// Shows the locks, and asks the user to confirm unless all of them are reservations.
bool confirm_break_of(const Holder& holder, const std::vector<LockStatus>& locks,
                      const std::string& table) {
  const auto count = std::ranges::count(locks, false, &LockStatus::reserved);
  const std::string question = fmt::format("Break {} lock{} of {}?", count, count == 1 ? "" : "s",
                                           printable(holder.to_string()));
  if (count == 0 || ask_to_confirm_break(table + kill_advice, question)) return true;
  warn("canceled; no lock was changed");
  return false;
}

}  // namespace

int break_lock(const CommonOptions& common, const std::string& key, bool skips_confirmation) {
  const MemcachedClient client = common.connect();
  auto lock = inspect(client, key, common.scope);
  Reservations reservations;
  if (lock) reservations.read(client, {&*lock, 1});
  const bool is_confirmed =
      !lock || skips_confirmation ||
      ask_to_confirm_break(
          format_details_with(reservations, *lock, client.options().best_effort, common.color) +
              (lock->reserved ? "" : kill_advice) +
              (reservations.of(*lock).empty() ? "" : reservation_advice),
          "Break the lock?");
  if (!is_confirmed) warn("canceled; the lock was not changed");

  const bool was_freed =
      lock && is_confirmed && memcachedlock::break_lock(client, *lock) == Broken::freed;
  if (common.json) {
    const nlohmann::json result{{"freed", was_freed},
                                {"holder", lock ? to_json(*lock) : nlohmann::json(nullptr)}};
    print(fmt::format("{}\n", format_json(result)));
  } else if (was_freed) {
    print(fmt::format("freed {}, which {} held\n", printable(key), format_holder(*lock)));
  } else if (!lock) {
    print(fmt::format("{} is free\n", printable(key)));
  } else if (is_confirmed) {
    print(fmt::format("{} is no longer held by {}, so nothing was changed\n", printable(key),
                      format_holder(*lock)));
  }
  return was_freed ? status::success : status::negative_result;
}

int break_locks_of(const CommonOptions& common, const Holder& holder, bool skips_confirmation) {
  const MemcachedClient client = common.connect();
  Listing listing = list_locks_of(holder, client, common.scope, default_listing_time_limit);
  const std::vector<LockStatus>& locks = listing.locks;
  if (locks.empty()) warn_of_no_locks(holder, common.scope, listing);

  const bool is_confirmed =
      is_one_process(holder, locks) &&
      (skips_confirmation ||
       confirm_break_of(holder, locks,
                        format_lock_table(with_holder_first(holder, locks),
                                          client.servers().size() > 1, common.color)));

  std::vector outcomes(locks.size(), is_confirmed ? BreakOutcome::failed : BreakOutcome::canceled);
  for_each_lock(listing, [&](std::size_t index) {
    if (locks[index].reserved) {
      outcomes[index] = BreakOutcome::reserved;
    } else if (is_confirmed) {
      outcomes[index] = break_listed_lock(holder, client, locks[index]);
    }
  });

  const bool is_complete = listing.exit_status == status::success;
  nlohmann::json json_locks = nlohmann::json::array();
  for (std::size_t index = 0; index < locks.size(); ++index) {
    json_locks.emplace_back(to_json(locks[index]))["outcome"] = name_of(outcomes[index]);
    if (!common.json) print(describe(outcomes[index], locks[index], holder));
  }
  if (common.json) print(format_json({{"complete", is_complete}, {"locks", json_locks}}) + '\n');
  if (!is_complete) {
    warn(fmt::format(
        "{} may still hold locks, or parts of majority locks, where these errors occurred; repeat "
        "the command when all servers can be listed, or break each key by its name",
        printable(holder.to_string())));
    return listing.exit_status;
  }
  const bool has_freed_any = std::ranges::count(outcomes, BreakOutcome::freed) > 0;
  return has_freed_any ? status::success : status::negative_result;
}

}  // namespace memcachedlock::cli
