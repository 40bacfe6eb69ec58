// Reading and writing the standard streams. A failed write to standard output is always an error.
#pragma once

#include <stdexcept>
#include <string_view>

namespace memcachedlock::cli {

/// Thrown when standard output is full or closed.
struct OutputError : std::runtime_error {
  using std::runtime_error::runtime_error;
};

/// Reopens each closed standard stream on /dev/null with the wrong access mode (stdin write-only,
/// the others read-only), so that using it still fails. If the stream stayed closed, a socket could
/// get its descriptor number, and messages would be written to that socket. The replacements are
/// close-on-exec, so the command does not inherit them.
void open_standard_streams() noexcept;
/// Closes this process's copy of standard output, so that its reader can reach the end of the file.
void close_standard_output() noexcept;

/// Writes to standard output without flushing. Throws OutputError.
void print(std::string_view text);
/// Writes to standard output and flushes its buffer. Throws OutputError.
void print_and_flush(std::string_view text);

/// Writes `text` to standard error without adding a prefix or a newline.
void prompt(std::string_view text) noexcept;

/// Returns whether the next line of standard input is "y" or "yes".
bool read_confirmation();

/// Writes a line to standard error. Ignores errors, because nothing else should fail if standard
/// error is full or closed.
void warn(std::string_view line) noexcept;

}  // namespace memcachedlock::cli
