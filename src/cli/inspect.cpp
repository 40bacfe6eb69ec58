// The `inspect`, `list` and `break` subcommands.
#include "memcachedlock/inspect.hpp"

#include <fmt/format.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <future>
#include <iterator>
#include <nlohmann/json.hpp>
#include <string>
#include <utility>
#include <vector>

#include "cli/commands.hpp"
#include "cli/each_server.hpp"
#include "cli/exit_status.hpp"
#include "cli/report_errors.hpp"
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
  const auto lock = inspect(client, key, common.scope);
  if (common.json) {
    print(fmt::format("{}\n", format_json(lock ? to_json(*lock) : nlohmann::json(nullptr))));
  } else if (lock) {
    print(format_details(*lock, client.options().best_effort, common.color));
  } else {
    print(fmt::format("{} is free\n", printable(key)));
  }
  if (lock) return status::success;
  // Searching the other scopes would require listing every server, so only remind interactive
  // users.
  const bool is_interactive = isatty(STDOUT_FILENO) != 0;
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

namespace {

/// Appends the locks of one server to `locks`. If the query failed, reports the error and returns
/// its exit status instead of throwing, because the locks of the other servers are still worth
/// showing.
int append_server_locks(std::future<std::vector<LockStatus>>& response,
                        std::vector<LockStatus>& locks) {
  return report_errors([&] {
    auto server_locks = response.get();
    std::move(server_locks.begin(), server_locks.end(), std::back_inserter(locks));
    return status::success;
  });
}

std::string format_lock_table(const std::vector<LockStatus>& locks, bool shows_server_column,
                              bool use_color) {
  std::vector<std::vector<std::string>> rows{lock_table_header()};
  if (shows_server_column) rows.front().emplace_back("SERVER");
  for (const LockStatus& lock : locks) {
    rows.push_back(lock_table_row(lock));
    if (shows_server_column) rows.back().push_back(lock.server);
    add_moves_to_column(rows, lock);
  }
  return format_table(rows, use_color);
}

}  // namespace

int list(const CommonOptions& common, const ListOptions& options) {
  const MemcachedClient client = common.connect();
  const auto deadline = std::chrono::steady_clock::now() + options.time_limit;
  auto responses = query_each_server(client, options.time_limit, [&](const ServerAddress& server) {
    const auto remaining =
        std::chrono::ceil<milliseconds>(deadline - std::chrono::steady_clock::now());
    return list_locks(client, server, std::max(remaining, milliseconds(1)));
  });
  std::vector<LockStatus> locks;
  int exit_status = status::success;
  for (auto& response : responses)
    exit_status = std::max(exit_status, append_server_locks(response, locks));
  const Scope scope(client, common.scope);
  std::erase_if(locks, [&](const LockStatus& lock) { return !scope.contains(lock); });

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
  } else if (exit_status == status::success || !locks.empty()) {
    print(format_lock_table(locks, client.servers().size() > 1, common.color));
  }
  return exit_status;
}

namespace {

/// Shows the holder and prompts the user to confirm breaking the lock.
bool ask_to_confirm_break(const CommonOptions& common, const MemcachedClient& client,
                          const LockStatus& lock) {
  if (isatty(STDIN_FILENO) == 0) {
    throw UsageError(
        "break requires confirmation, but standard input is not a terminal; use --yes");
  }
  prompt(format_details(lock, client.options().best_effort, common.color) +
         "If the holder is still running, it will not notice until its next renewal.\nBreak the "
         "lock? [y/N] ");
  if (read_confirmation()) return true;
  warn("canceled; the lock was not changed");
  if (common.json) {
    print(format_json(nlohmann::json{{"freed", false}, {"holder", to_json(lock)}}) + '\n');
  }
  return false;
}

}  // namespace

int break_lock(const CommonOptions& common, const std::string& key, bool skips_confirmation) {
  const MemcachedClient client = common.connect();
  const auto lock = inspect(client, key, common.scope);
  if (lock && !skips_confirmation && !ask_to_confirm_break(common, client, *lock))
    return status::negative_result;
  const Broken outcome = lock ? memcachedlock::break_lock(client, *lock) : Broken::changed;
  const bool was_freed = outcome == Broken::freed;
  if (common.json) {
    const nlohmann::json result{{"freed", was_freed},
                                {"holder", lock ? to_json(*lock) : nlohmann::json(nullptr)}};
    print(fmt::format("{}\n", format_json(result)));
  } else if (was_freed) {
    print(fmt::format("freed {}, which {} held\n", printable(key), format_holder(*lock)));
  } else if (lock) {
    print(fmt::format("{} is no longer held by {}, so nothing was changed\n", printable(key),
                      format_holder(*lock)));
  } else {
    print(fmt::format("{} is free\n", printable(key)));
  }
  return was_freed ? status::success : status::negative_result;
}

}  // namespace memcachedlock::cli
