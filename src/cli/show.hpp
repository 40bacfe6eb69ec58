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

/// Adds the terminal codes of a colour. Returns the text unchanged if `use` is false.
std::string colorize(std::string text, Color color, bool use);

/// Formats a duration with two units at most: "1.5 s", "3 m 20 s".
std::string format_duration(std::chrono::nanoseconds duration);
/// Formats a size: "12.3 MiB".
std::string format_bytes(std::uint64_t bytes);

/// Returns the text in one line, with control characters as `\xHH`. A server may send any bytes,
/// and a terminal would obey these.
std::string printable(std::string text);

/// Returns the message of an error in one line, without "memcachedlock: " in front. Options of the
/// library appear as those of the program.
std::string error_message(const std::exception& error);
std::string error_message(std::string_view what);

/// Returns "host:pid" of the first holder, then the number of others, the owner's name, and the
/// mode.
std::string format_holder(const LockStatus& lock);
/// Returns "shared" or "N of M slots", or an empty string for an exclusive lock.
std::string format_mode(const LockStatus& lock);

/// Formats a table. Columns are as wide as their widest cell, up to 40 bytes. The first row is the
/// heading.
std::string format_table(const std::vector<std::vector<std::string>>& rows, bool color);

std::string format_details(const LockStatus& lock, bool color);
std::vector<std::string> lock_table_header();
std::vector<std::string> lock_table_row(const LockStatus& lock);
/// Adds the server to which the lock's key moves while the server list changes. Call it when the
/// last row has all its other cells.
void add_move_column(std::vector<std::vector<std::string>>& rows, const LockStatus& lock);
/// Returns the first waiters of the queue, and the number of others.
std::string format_waiters(const LockStatus& lock);

/// Says when the server lost its locks, and which clients wait because of that. Returns an empty
/// string if none do. Assumes that clients have the default ClientOptions::restart_window.
std::string format_restart_guard(const Diagnosis& found);

nlohmann::json to_json(const LockStatus& lock);
enum class JsonLayout { indented, one_line };

/// Formats JSON. Replaces bytes that are not UTF-8, which a key may
/// contain.
std::string format_json(const nlohmann::json& json, JsonLayout layout = JsonLayout::indented);

}  // namespace memcachedlock::cli
