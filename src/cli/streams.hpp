// Reading and writing the standard streams. A failed write to standard output is always an error.
#pragma once

#include <stdexcept>
#include <string_view>

namespace memcachedlock::cli {

/// Thrown when standard output is full or closed.
struct OutputError : std::runtime_error {
  using std::runtime_error::runtime_error;
};

/// Opens a standard stream that is closed, in such a way that reading or writing it fails.
/// Otherwise a connection would get its number, and messages would be written into that connection.
/// The command does not inherit the stream.
void open_standard_streams() noexcept;

/// Writes to standard output, which may keep the text in its buffer. Throws OutputError.
void print(std::string_view text);
/// Writes to standard output and flushes its buffer. Throws OutputError.
void print_and_flush(std::string_view text);

/// Writes a text to standard error, unchanged.
void prompt(std::string_view text) noexcept;

/// Returns whether the next line of standard input is "y" or "yes".
bool read_confirmation();

/// Writes a line to standard error. Ignores errors, because nothing else should fail if standard
/// error is full or closed.
void warn(std::string_view line) noexcept;

}  // namespace memcachedlock::cli
