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

enum class Colour { none, bold, red, yellow, green };

/// Adds the terminal codes of a colour. Returns the text unchanged if `use` is false.
std::string coloured(std::string text, Colour colour, bool use);

/// Formats a duration with two units at most: "1.5 s", "3 m 20 s".
std::string shown(std::chrono::nanoseconds duration);
/// Formats a size: "12.3 MiB".
std::string shown_bytes(std::uint64_t bytes);

/// Returns the text in one line, with control characters as `\xHH`. A server may send any bytes,
/// and a terminal would obey these.
std::string printable(std::string text);

/// Returns the message of an error in one line, without "memcachedlock: " in front. Options of the
/// library appear as those of the program.
std::string text_of(const std::exception& error);
std::string text_of(std::string_view what);

/// Returns "host:pid" of the first holder, then the number of others, the owner's name, and the
/// mode.
std::string shown_holder(const LockStatus& lock);
/// Returns "shared" or "N of M slots", or an empty string for an exclusive lock.
std::string mode_of(const LockStatus& lock);

/// Formats a table. Columns are as wide as their widest cell, up to 40 bytes. The first row is the
/// heading.
std::string table(const std::vector<std::vector<std::string>>& rows, bool colour);

std::string description(const LockStatus& lock, bool colour);
std::vector<std::string> heading();
std::vector<std::string> row(const LockStatus& lock);
/// Adds the server to which the lock's key moves while the server list changes. Call it when the
/// last row has all its other cells.
void add_move(std::vector<std::vector<std::string>>& rows, const LockStatus& lock);
/// Returns the first waiters of the queue, and the number of others.
std::string shown_waiters(const LockStatus& lock);

/// Says when the server lost its locks, and which clients wait because of that. Returns an empty
/// string if none do. Assumes that clients have the default ClientOptions::restart_window.
std::string guard_note(const Diagnosis& found);

nlohmann::json to_json(const LockStatus& lock);
enum class JsonLayout { indented, one_line };

/// Formats JSON. Replaces bytes that are not UTF-8, which a key may
/// contain.
std::string text(const nlohmann::json& json, JsonLayout layout = JsonLayout::indented);

}  // namespace memcachedlock::cli
