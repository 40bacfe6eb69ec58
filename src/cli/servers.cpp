// The `servers show` and `servers move` subcommands.
#include <fmt/format.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <nlohmann/json.hpp>
#include <string>
#include <vector>

#include "cli/commands.hpp"
#include "cli/exit_status.hpp"
#include "cli/show.hpp"
#include "cli/streams.hpp"
#include "memcachedlock/move_servers.hpp"

namespace memcachedlock::cli {

namespace {

std::string state_of(const ServerState& one) {
  if (!one.problem().empty()) return "?";
  if (one.list.empty()) return "not used yet";
  if (!one.confirmed) return "not confirmed";
  if (!one.next.empty()) return one.in_use ? "moving" : "moving, left out";
  return one.in_use ? "in use" : "left out";
}

/// Describes the state of all servers together.
std::string summary(const std::vector<ServerState>& all) {
  std::vector<std::string> lists;
  for (const ServerState& one : all) {
    if (!one.in_use || !one.confirmed) continue;
    std::string list = one.next.empty() ? one.list : one.list + " > " + one.next;
    if (std::ranges::find(lists, list) == lists.end()) lists.push_back(std::move(list));
  }
  const bool all_responded = std::all_of(
      all.begin(), all.end(), [](const ServerState& one) { return one.problem().empty(); });
  if (lists.empty()) {
    return all_responded ? "no server list has been used on these servers yet"
                         : "none of the servers that responded has a server list";
  }
  if (lists.size() == 1) {
    const auto arrow = lists[0].find(" > ");
    if (arrow == std::string::npos) {
      return (all_responded ? "all clients use "
                            : "according to the servers that responded, all clients use ") +
             lists[0];
    }
    return fmt::format(
        "moving from {} to {}: memcachedlock servers move --to {} completes the change",
        lists[0].substr(0, arrow), lists[0].substr(arrow + 3), lists[0].substr(arrow + 3));
  }
  std::string text =
      "the servers report different lists, which happens briefly during a server list change:";
  for (const std::string& list : lists) text += "\n  " + list;
  return text;
}

nlohmann::json json_of(const ServerState& one) {
  nlohmann::json result{{"server", one.server}, {"state", state_of(one)}};
  if (!one.problem().empty()) {
    result["trouble"] = error_message(one.problem());
    return result;
  }
  if (one.list.empty()) return result;
  result.update({{"list", one.list},
                 {"in_use", one.in_use},
                 {"confirmed", one.confirmed},
                 {"id", one.id},
                 {"epoch", one.epoch},
                 {"longest_lease_ms", one.longest_lease.count()}});
  if (!one.next.empty()) result["next"] = one.next;
  return result;
}

/// Reports the progress of a server list change. On a terminal, the remaining time is updated in
/// place.
class Reporter {
 public:
  explicit Reporter(const MoveOptions& options) : may_advise_(!options.wait) {}
  ~Reporter() {
    if (in_line_) prompt("\n");
  }
  void operator()(const MoveProgress& progress) {
    const auto now = std::chrono::steady_clock::now();
    switch (progress.step) {
      case MoveProgress::Step::begin:
        warn(fmt::format("step 1 of 3: publishing the new list {} alongside {}", progress.to,
                         progress.from.empty() ? "none" : progress.from));
        break;
      case MoveProgress::Step::wait: {
        constexpr std::chrono::minutes long_wait{5};
        if (progress.left > long_wait && std::exchange(may_advise_, false)) {
          warn(
              "servers move waits for the longest lease that was used, even if it expired long "
              "ago; to finish sooner, interrupt it and run it again with --wait set to the longest "
              "lease that is still active");
        }
        const std::string text =
            fmt::format("step 2 of 3: waiting for leases under the old list to expire: {} left",
                        format_duration(std::chrono::ceil<std::chrono::seconds>(progress.left)));
        constexpr std::chrono::seconds between_lines{10};
        if (is_terminal_) {
          prompt(fmt::format("\r{:<79}", text));
          in_line_ = true;
        } else if (now >= next_line_) {
          warn(text);
          next_line_ = now + between_lines;
        }
        break;
      }
      case MoveProgress::Step::finish:
        if (std::exchange(in_line_, false)) prompt("\n");
        warn(fmt::format("step 3 of 3: switching all servers to {}", progress.to));
        break;
    }
  }

 private:
  const bool is_terminal_ = isatty(STDERR_FILENO) != 0;
  bool may_advise_;
  bool in_line_ = false;
  std::chrono::steady_clock::time_point next_line_{};
};

}  // namespace

int show_servers(const CommonOptions& common) {
  const auto all = memcachedlock::show_servers(common.connect());
  int result = status::success;
  for (const ServerState& one : all) {
    if (!one.problem().empty()) {
      warn(error_message(one.problem()));
      result = status::unavailable;
    }
  }
  if (common.json) {
    nlohmann::json servers = nlohmann::json::array();
    for (const ServerState& one : all) servers.push_back(json_of(one));
    print(format_json(servers) + '\n');
    return result;
  }
  std::vector<std::vector<std::string>> rows{{"SERVER", "STATE", "LONGEST LEASE", "LIST"}};
  for (const ServerState& one : all) {
    rows.push_back({one.server, state_of(one),
                    one.list.empty() ? "" : format_duration(one.longest_lease),
                    one.next.empty() ? one.list : one.list + " > " + one.next});
  }
  print(format_table(rows, common.color));
  print(summary(all) + '\n');
  return result;
}

int move_servers(const CommonOptions& common, const MoveServersOptions& options) {
  const MemcachedClient client = common.connect();
  if (!options.yes) {
    if (isatty(STDIN_FILENO) == 0) {
      throw UsageError(
          "servers move requires confirmation, but standard input is not a terminal; use --yes");
    }
    const auto all = memcachedlock::show_servers(client);
    std::string question = summary(all) + '\n';
    if (!options.move.gone.empty()) {
      question += "The servers named by --gone must stay shut down or empty permanently.\n";
    }
    prompt(question + fmt::format("Switch all clients to {}? [y/N] ", options.to));
    if (!read_confirmation()) {
      warn("canceled; the server list was not changed");
      return status::negative;
    }
  }
  Reporter report(options.move);
  MoveOptions move = options.move;
  move.progress = [&](const MoveProgress& progress) { report(progress); };
  const Moved outcome = memcachedlock::move_servers(client, options.to, move);
  const char* const word = outcome == Moved::moved   ? "moved"
                           : outcome == Moved::begun ? "begun"
                                                     : "already";
  if (common.json) {
    print(format_json(nlohmann::json{{"result", word}, {"to", options.to}}) + '\n');
  } else if (outcome == Moved::already) {
    print(fmt::format("{} is already the current server list\n", options.to));
  } else if (outcome == Moved::begun) {
    print(fmt::format(
        "both lists are active, so clients can start with either; complete the change with "
        "memcachedlock servers move --to {}\n",
        options.to));
  } else {
    print(fmt::format(
        "all clients use {} now; configure it for all clients before they are restarted\n",
        options.to));
  }
  return status::success;
}

}  // namespace memcachedlock::cli
