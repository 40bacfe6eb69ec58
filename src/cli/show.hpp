// Formats locks and servers: as lines and tables for people, and as JSON for programs.
#pragma once

#include <exception>
#include <nlohmann/json_fwd.hpp>
#include <string>
#include <string_view>
#include <vector>

#include "cli/options.hpp"
#include "memcachedlock/diagnosis.hpp"
#include "memcachedlock/inspect.hpp"

namespace memcachedlock::cli {

enum class Color { none, bold, red, yellow, green };

/// Wraps the text in the ANSI escape codes for `color`. Returns the text unchanged if `use_color`
/// is false.
std::string colorize(std::string text, Color color, bool use_color);

/// Formats a duration with two units at most: "1.5 s", "3 m 20 s".
std::string format_duration(std::chrono::nanoseconds duration);
/// Formats a size: "12.3 MiB".
std::string format_bytes(std::uint64_t bytes);

/// Returns the text as a single line, with control characters escaped as `\xHH`. A server can send
/// arbitrary bytes, which a terminal would otherwise interpret as escape sequences.
std::string printable(std::string text);

/// Returns an error's message as a single line, without the "memcachedlock: " prefix.
std::string error_message(const std::exception& error);
std::string error_message(std::string_view what);

/// Replaces the names of library options with the corresponding command-line options. The library
/// applies it to its own words before it inserts a key or any other user text (detail::reworded()).
std::string with_cli_options(std::string text);

/// Returns "host:pid" of the first holder, then the number of others, the owner's name, and the
/// mode.
std::string format_holder(const LockStatus& lock);
/// Names one holder, followed by how many others it stands for.
std::string format_holder(const LockStatus& lock, const Participant& holder,
                          std::size_t unnamed_count);

/// Formats a table. Columns are as wide as their widest cell, up to 40 bytes. The first row is the
/// heading.
std::string format_table(const std::vector<std::vector<std::string>>& rows, bool use_color);

std::string format_details(const LockStatus& lock, bool is_best_effort, bool use_color);
std::vector<std::string> lock_table_header();
std::vector<std::string> lock_table_row(const LockStatus& lock, const Participant& holder,
                                        std::size_t unnamed_count);
/// If a server list change moves the lock to another server, appends that server to the last row,
/// and adds the heading "MOVES TO" if it is missing. Call this after all other cells of the row
/// have been added.
void add_moves_to_column(std::vector<std::vector<std::string>>& rows, const LockStatus& lock);
/// Formats the table of the subcommand `list`.
std::string format_lock_table(const std::vector<LockStatus>& locks, bool shows_server_column,
                              bool use_color);
/// Returns "host:pid" for the first few waiters in the queue, followed by the number of remaining
/// ones.
std::string format_waiters(const LockStatus& lock);

/// Describes when the server was restarted or flushed, and which clients the restart guard (the
/// wait for earlier leases to expire) may still block. Returns an empty string if it blocks none.
/// Assumes that clients use the default ClientOptions::restart_window.
std::string format_restart_guard(const Diagnosis& diagnosis);
/// Says that the restart guard refuses the locks of new clients.
std::string format_refusal(milliseconds guard_left);

nlohmann::json to_json(const LockStatus& lock);
enum class JsonLayout { indented, one_line };

/// Serializes JSON. Invalid UTF-8, which a key may contain, is replaced with U+FFFD.
std::string format_json(const nlohmann::json& json, JsonLayout layout = JsonLayout::indented);

}  // namespace memcachedlock::cli
