#include "cli/show.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <array>
#include <nlohmann/json.hpp>
#include <ranges>
#include <utility>

#include "memcachedlock/detail/messages/wording.hpp"
#include "memcachedlock/detail/visible.hpp"

namespace memcachedlock::cli {

namespace {

constexpr std::string_view unknown_placeholder = "-";

/// Maps the library options that appear in error messages to the corresponding command-line
/// options. An empty replacement removes advice that applies only to the library.
constexpr std::array<std::pair<std::string_view, std::string_view>, 20> library_to_cli_options{
    {{"LockOptions::timeout", "--lease"},
     {"LockOptions::at_least", "--at-least"},
     {"LockOptions::majority", "--majority"},
     {"LockOptions::max_hold", "--max-hold"},
     {"LockOptions::note", "--note"},
     {"LockOptions::slots", "--slots"},
     {"ClientOptions::best_effort", "--best-effort"},
     {"ClientOptions::prefix", "--prefix"},
     {"ClientOptions::connect_timeout", "--request-timeout"},
     {"ClientOptions::operation_timeout", "--request-timeout"},
     {"ClientOptions::sasl_user", "--sasl-user"},
     {"ClientOptions::sasl_password", "the password"},
     {", with Protocol::binary", ""},
     {"choose Protocol::binary, or ", ""},
     {" for the command-line tool and MemcachedClient::from_environment()", ""},
     {"ClientOptions::tls", "--tls"},
     {"TlsOptions::ca_file", "--tls-ca"},
     {"TlsOptions::certificate_file", "--tls-cert"},
     {"TlsOptions::key_file", "--tls-key"},
     {"TlsOptions::server_name", "--tls-name"}}};

nlohmann::json json_of(const std::optional<milliseconds>& time) {
  return time ? nlohmann::json(time->count()) : nlohmann::json(nullptr);
}

nlohmann::json json_of(const Participant& participant) {
  return {{"host", participant.host},
          {"pid", participant.pid},
          {"thread", participant.thread},
          {"held_for_ms", json_of(participant.held_for)},
          {"lease_left_ms", json_of(participant.lease_left)},
          {"note",
           participant.note.empty() ? nlohmann::json(nullptr) : nlohmann::json(participant.note)}};
}

nlohmann::json json_of(const std::vector<Participant>& participants) {
  nlohmann::json result = nlohmann::json::array();
  for (const Participant& participant : participants) result.push_back(json_of(participant));
  return result;
}

std::string format_if_known(const std::optional<milliseconds>& time) {
  return time ? format_duration(*time) : std::string(unknown_placeholder);
}

/// Returns the participant's note in quotes with a leading space, or an empty string if there is no
/// note.
std::string format_note(const Participant& participant) {
  return participant.note.empty() ? "" : fmt::format(" \"{}\"", printable(participant.note));
}

std::string format_participant(const Participant& participant) {
  return fmt::format("process {0} on {1}, thread {2}{3} ({1}:{0})", participant.pid,
                     participant.host, participant.thread, format_note(participant));
}

/// Returns "shared" or "N of M slots", or an empty string for an exclusive lock.
std::string format_mode(const LockStatus& lock) {
  if (lock.mode == Mode::shared) return "shared";
  if (lock.slots > 1) return fmt::format("{} of {} slots", lock.holders.size(), lock.slots);
  return "";
}

}  // namespace

std::string colorize(std::string text, Color color, bool use_color) {
  if (!use_color || color == Color::none) return text;
  constexpr std::array ansi_codes{"0", "1", "31", "33", "32"};
  return fmt::format("\x1b[{}m{}\x1b[0m", ansi_codes.at(static_cast<std::size_t>(color)), text);
}

std::string format_duration(std::chrono::nanoseconds duration) {
  using std::chrono::duration_cast;
  const auto count_in = [&](auto unit) { return duration_cast<decltype(unit)>(duration).count(); };
  const auto seconds = count_in(std::chrono::seconds());
  if (duration < std::chrono::milliseconds(1)) {
    return fmt::format("{} us", count_in(std::chrono::microseconds()));
  }
  if (duration < std::chrono::seconds(1)) {
    return fmt::format("{} ms", count_in(std::chrono::milliseconds()));
  }
  if (seconds < 10) return fmt::format("{:.1f} s", static_cast<double>(duration.count()) / 1e9);
  if (seconds < 60) return fmt::format("{} s", seconds);
  if (seconds < 3'600) return fmt::format("{} m {} s", seconds / 60, seconds % 60);
  if (seconds < 86'400) return fmt::format("{} h {} m", seconds / 3'600, seconds / 60 % 60);
  return fmt::format("{} d {} h", seconds / 86'400, seconds / 3'600 % 24);
}

std::string format_bytes(std::uint64_t bytes) {
  constexpr std::array units{"bytes", "KiB", "MiB", "GiB", "TiB"};
  auto value = static_cast<double>(bytes);
  std::size_t unit = 0;
  for (; value >= 1'024 && unit + 1 < units.size(); ++unit) value /= 1'024;
  return fmt::format("{:.{}f} {}", value, unit == 0 ? 0 : 1, units.at(unit));
}

std::string printable(std::string text) {
  std::ranges::replace(text, '\n', ' ');
  return detail::escape_invisible(text);
}

std::string error_message(const std::exception& error) { return error_message(error.what()); }

std::string error_message(std::string_view what) {
  return printable(std::string(detail::without_library_prefix(what)));
}

std::string with_cli_options(std::string text) {
  for (const auto& [option, replacement] : library_to_cli_options) {
    for (auto pos = text.find(option); pos != std::string::npos; pos = text.find(option, pos)) {
      text.replace(pos, option.size(), replacement);
    }
  }
  return text;
}

std::string format_holder(const LockStatus& lock) {
  return format_holder(lock, lock.holders.front(), lock.holders.size() - 1);
}

std::string format_holder(const LockStatus& lock, const Participant& holder,
                          std::size_t unnamed_count) {
  std::string text = fmt::format("{}:{}{}", holder.host, holder.pid, format_note(holder));
  if (unnamed_count > 0) text += fmt::format(" and {} more", unnamed_count);
  if (!lock.owner.empty()) text += fmt::format(" as {}", lock.owner);
  const std::string mode = format_mode(lock);
  if (!mode.empty()) text += fmt::format(" ({})", mode);
  return text;
}

std::string format_table(const std::vector<std::vector<std::string>>& rows, bool use_color) {
  // A cell that exceeds this width does not widen its column, but shifts the rest of its own row.
  constexpr std::size_t max_column_width = 40;
  std::vector<std::size_t> widths;
  for (const auto& row : rows) {
    widths.resize(std::max(widths.size(), row.size()));
    for (std::size_t pos = 0; pos < row.size(); ++pos) {
      widths[pos] = std::max(widths[pos], std::min(row[pos].size(), max_column_width));
    }
  }
  std::string text;
  for (const auto& row : rows) {
    std::string line;
    for (std::size_t pos = 0; pos < row.size(); ++pos) {
      line += fmt::format("{:<{}}  ", row[pos], widths[pos]);
    }
    line.erase(line.find_last_not_of(' ') + 1);
    text += colorize(line, &row == rows.data() ? Color::bold : Color::none, use_color) + '\n';
  }
  return text;
}

std::string format_details(const LockStatus& lock, bool is_best_effort, bool use_color) {
  std::string text;
  const auto add_line = [&](std::string_view name, const std::string& value) {
    text += colorize(fmt::format("{:<11}", name), Color::bold, use_color) + value + '\n';
  };
  add_line("key", printable(lock.key));
  add_line("server", lock.server);
  if (!lock.moves_to.empty()) add_line("moves to", lock.moves_to);
  add_line("state", lock.reserved     ? "reserved"
                    : lock.lease_left ? "held"
                                      : "granted to a waiter that has not confirmed yet");
  if (!lock.owner.empty()) add_line("owner", lock.owner);
  for (const Participant& holder : lock.holders) {
    const bool shows_time = lock.holders.size() > 1 && holder.held_for;
    add_line("holder", format_participant(holder) +
                           (shows_time ? " for " + format_duration(*holder.held_for) : ""));
  }
  if (!format_mode(lock).empty()) add_line("mode", format_mode(lock));
  if (!lock.owner.empty()) add_line("holds", std::to_string(lock.holders.size()));
  add_line("held for", format_if_known(lock.held_for));
  if (lock.lease_left) {
    const bool is_expired = lock.lease_left == milliseconds(0);
    const std::string remaining = colorize(format_if_known(lock.lease_left),
                                           is_expired ? Color::red : Color::none, use_color);
    const std::string lease_length_text =
        lock.lease_left > lock.timeout ? "the reservation" : format_duration(lock.timeout);
    add_line("lease", fmt::format("{} of {} left", remaining, lease_length_text));
  } else {
    add_line("lease",
             fmt::format("{}, once the new holder has confirmed", format_duration(lock.timeout)));
  }
  const char* const missing_token_text =
      is_best_effort ? "none in best-effort mode" : "not recorded in memcached yet";
  add_line("token", lock.token ? lock.token.to_string() : missing_token_text);
  if (lock.usual_hold.count() != 0) add_line("usual hold", format_duration(lock.usual_hold));
  if (lock.waiters.empty()) add_line("waiters", "none in the queue");
  for (std::size_t pos = 0; pos < lock.waiters.size(); ++pos) {
    add_line(pos == 0 ? "waiters" : "", format_participant(lock.waiters[pos]));
  }
  return text;
}

std::vector<std::string> lock_table_header() {
  return {"KEY", "HOLDER", "HELD", "LEASE LEFT", "WAITERS", "USUAL HOLD"};
}

std::vector<std::string> lock_table_row(const LockStatus& lock, const Participant& holder,
                                        std::size_t unnamed_count) {
  // The state of a lock is that of its first holder.
  const bool is_first = &holder == lock.holders.data();
  return {
      lock.key,
      (is_first && lock.reserved ? "(reserved) " : "") + format_holder(lock, holder, unnamed_count),
      format_if_known(holder.held_for),
      format_if_known(holder.lease_left),
      std::to_string(lock.waiters.size()),
      lock.usual_hold.count() != 0 ? format_duration(lock.usual_hold)
                                   : std::string(unknown_placeholder)};
}

void add_moves_to_column(std::vector<std::vector<std::string>>& rows, const LockStatus& lock) {
  const std::string title = "MOVES TO";
  if (lock.moves_to.empty()) return;
  if (rows.front().back() != title) rows.front().push_back(title);
  rows.back().push_back(lock.moves_to);
}

std::string format_lock_table(const std::vector<LockStatus>& locks, bool shows_server_column,
                              bool use_color) {
  std::vector<std::vector<std::string>> rows{lock_table_header()};
  if (shows_server_column) rows.front().emplace_back("SERVER");
  for (const LockStatus& lock : locks) {
    rows.push_back(lock_table_row(lock, lock.holders.front(), lock.holders.size() - 1));
    if (shows_server_column) rows.back().push_back(lock.server);
    add_moves_to_column(rows, lock);
  }
  return format_table(rows, use_color);
}

std::string format_waiters(const LockStatus& lock) {
  constexpr std::size_t max_waiters_shown = 3;
  std::string text;
  for (const Participant& waiter : lock.waiters | std::views::take(max_waiters_shown))
    text += fmt::format("{}{}:{}", text.empty() ? "" : " ", waiter.host, waiter.pid);
  if (lock.waiters.size() > max_waiters_shown)
    text += fmt::format(" +{}", lock.waiters.size() - max_waiters_shown);
  return text.empty() ? std::string(unknown_placeholder) : text;
}

std::string format_refusal(milliseconds guard_left) {
  return fmt::format(
      "the restart guard refuses locks for another {} s, because memcached is new or was restarted "
      "or flushed",
      std::chrono::ceil<std::chrono::seconds>(guard_left).count());
}

std::string format_restart_guard(const Diagnosis& diagnosis) {
  if (!diagnosis.problem().empty()) return {};
  const milliseconds restart_window = ClientOptions().restart_window;
  const auto& guard_age = diagnosis.guard_age;
  std::string blocked_period_text;
  if (!diagnosis.has_served_locks()) {
    blocked_period_text = fmt::format(
        "for {} after the next lock attempt, or for their lease duration if that is longer",
        format_duration(restart_window));
  } else if (guard_age && *guard_age < restart_window) {
    blocked_period_text =
        fmt::format("for about {} more, or longer if their lease exceeds {}",
                    format_duration(restart_window - *guard_age), format_duration(restart_window));
  } else if (guard_age && *guard_age < diagnosis.longest_lease) {
    blocked_period_text =
        fmt::format("if their lease exceeds {} (for up to {} more)", format_duration(*guard_age),
                    format_duration(diagnosis.longest_lease - *guard_age));
  } else {
    return {};
  }
  // The diagnosis lacks the exact time of a flush. `guard_age` counts from the first use of the
  // server after the flush, so the flush happened at least that long ago.
  const std::string flush_time_text =
      guard_age && guard_age->count() > 0
          ? fmt::format("at least {} ago", format_duration(*guard_age))
          : "since then";
  return fmt::format(
      "memcached was started {} ago{}, so any earlier locks are lost; the restart guard may block "
      "clients from acquiring locks {}",
      format_duration(diagnosis.uptime),
      diagnosis.flushes > 0 ? " and flushed " + flush_time_text + " (unless it runs with -F)" : "",
      blocked_period_text);
}

std::string format_json(const nlohmann::json& json, JsonLayout layout) {
  return json.dump(layout == JsonLayout::one_line ? -1 : 2, ' ', /*ensure_ascii=*/false,
                   nlohmann::json::error_handler_t::replace);
}

nlohmann::json to_json(const LockStatus& lock) {
  nlohmann::json result{
      {"key", lock.key},
      {"server", lock.server},
      {"state", lock.reserved     ? "reserved"
                : lock.lease_left ? "held"
                                  : "granted"},
      {"owner", lock.owner.empty() ? nlohmann::json(nullptr) : nlohmann::json(lock.owner)},
      {"holders", json_of(lock.holders)},
      {"waiters", json_of(lock.waiters)},
      {"timeout_ms", lock.timeout.count()},
      {"lease_left_ms", json_of(lock.lease_left)},
      {"held_for_ms", json_of(lock.held_for)},
      {"usual_hold_us", lock.usual_hold.count()},
      {"releases", lock.releases},
      {"token", lock.token ? nlohmann::json(lock.token.to_string()) : nlohmann::json(nullptr)}};
  result["mode"] = lock.mode == Mode::shared ? "shared" : lock.slots > 1 ? "slots" : "exclusive";
  if (lock.slots > 1) result["slots"] = lock.slots;
  if (!lock.moves_to.empty()) result["moves_to"] = lock.moves_to;
  return result;
}

}  // namespace memcachedlock::cli
