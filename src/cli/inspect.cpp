// The `inspect` and `list` subcommands.
#include "memcachedlock/inspect.hpp"

#include <fmt/format.h>
#include <unistd.h>

#include <algorithm>
#include <nlohmann/json.hpp>
#include <string>

#include "cli/commands.hpp"
#include "cli/exit_status.hpp"
#include "cli/reservations.hpp"
#include "cli/scope.hpp"
#include "cli/show.hpp"
#include "cli/streams.hpp"

namespace memcachedlock::cli {

int inspect_lock(const CommonOptions& common, const std::string& key) {
  CommonOptions options = common;
  // Disable UDP notifications, because the call of diagnose() below would otherwise test them and
  // wait for a datagram.
  options.notify = false;
  const MemcachedClient client = options.connect();
  auto lock = inspect(client, key, common.scope);
  Reservations reservations;
  if (lock) reservations.read(client, {&*lock, 1});
  if (common.json) {
    print(fmt::format("{}\n", format_json(lock ? to_json(*lock) : nlohmann::json(nullptr))));
  } else if (lock) {
    print(format_details_with(reservations, *lock, client.options().best_effort, common.color));
  } else {
    print(fmt::format("{} is free\n", printable(key)));
  }

  // Finding other locks would require listing every server, so only remind interactive users.
  const bool is_interactive = isatty(STDOUT_FILENO) != 0;
  if (lock && is_interactive) {
    const Participant& first = lock->holders.front();
    warn("to see all locks of this holder, keep --servers, omit --scope and run list --holder " +
         Holder{first.host, first.pid}.to_string());
  }
  if (lock) return status::success;
  if (client.options().best_effort && is_interactive)
    warn("if the holder uses a proxy, pass the proxy's address with --servers");
  if (common.scope.empty() && is_interactive)
    warn("if the lock has a scope, pass it with --scope; list shows the locks of all scopes");
  // Best-effort mode has no restart guard to report.
  if (client.options().best_effort) return status::negative_result;
  const ServerAddress& key_server = client.server_of(key, common.scope);
  const std::string note = format_restart_guard(diagnose(client, key_server, /*rounds=*/1));
  if (!note.empty()) warn(fmt::format("{}: {}", key_server.to_string(), note));
  return status::negative_result;
}

int list(const CommonOptions& common, const ListOptions& options) {
  const MemcachedClient client = common.connect();
  Listing listing = options.holder
                        ? list_locks_of(*options.holder, client, common.scope, options.time_limit)
                        : list_all_servers(client, common.scope, options.time_limit);
  Reservations reservations;
  const auto read_reservations = [&] {
    // If the first holder is running, the other holders cannot change the lock's state.
    reservations.read(client, listing.locks, &LockStatus::reserved);
  };
  // With --holder, the state of a lock is already that of the holder.
  if (!options.holder && !options.prints_only_keys) report_errors_in(listing, read_reservations);
  auto& [locks, exit_status] = listing;
  if (options.holder && locks.empty()) warn_of_no_locks(*options.holder, common.scope, listing);

  const Scope scope(client, common.scope);
  std::string key_lines;
  nlohmann::json json_output = nlohmann::json::array();
  for (const LockStatus& lock : locks) {
    const auto name = scope.name_of(lock);
    if (name) key_lines += *name + '\n';
    if (!options.prints_only_keys) json_output.push_back(to_json(lock));
    if (options.prints_only_keys && name) json_output.push_back(*name);
  }
  if (common.json) {
    print(format_json(json_output) + '\n');
  } else if (options.prints_only_keys) {
    print(key_lines);
  } else if (!locks.empty() || (exit_status == status::success && !options.holder)) {
    // A row names only the first holder, so prefer one that is running.
    for (LockStatus& lock : locks) {
      std::ranges::stable_partition(
          lock.holders, [&](const Participant& one) { return !reservations.contains(lock, one); });
    }
    print(format_lock_table(options.holder ? with_holder_first(*options.holder, locks) : locks,
                            client.servers().size() > 1, common.color));
  }
  return exit_status;
}

}  // namespace memcachedlock::cli
