// The full-screen view of `top`.
#pragma once

#include <sys/ioctl.h>
#include <termios.h>
#include <unistd.h>

#include <cctype>
#include <cstddef>
#include <optional>
#include <string>
#include <utility>

#include "cli/signals.hpp"
#include "cli/streams.hpp"

namespace memcachedlock::cli {

/// Returns the size of the terminal, with 0 for a dimension that is unknown.
inline winsize window_size() {
  winsize size{};
  ioctl(STDOUT_FILENO, TIOCGWINSZ, &size);
  return size;
}

/// Returns the text with escape codes that make the terminal clip long lines instead of wrapping
/// them. Only the terminal knows how wide their characters are.
///
/// The terminal shows the last character of a clipped line in its last column, where a digit would
/// falsify a number. A line that may be too wide therefore ends with '>'. Its size in bytes is an
/// upper bound of its width.
inline std::string clipped(const std::string& text) {
  const std::size_t known_columns = window_size().ws_col;
  const std::size_t columns = known_columns > 0 ? known_columns : 80;
  std::string result = "\x1b[?7l";
  std::size_t line_size = 0;
  bool is_in_escape_code = false;
  for (const char byte : text) {
    if (byte == '\n') {
      if (std::exchange(line_size, 0) > columns) result += '>';
    } else if (byte == '\x1b' || is_in_escape_code) {
      is_in_escape_code = std::isalpha(static_cast<unsigned char>(byte)) == 0;
    } else {
      ++line_size;
    }
    result += byte;
  }
  return result + "\x1b[?7h";
}

/// A full-screen view that puts the terminal in noncanonical mode, so that key presses arrive
/// without Enter. The destructor restores the terminal. A background process draws nothing, because
/// changing the terminal settings would stop it with SIGTTOU.
class Screen {
 public:
  Screen() = default;
  ~Screen() { leave_full_screen(); }
  Screen(const Screen&) = delete;
  Screen& operator=(const Screen&) = delete;

  /// Restores the terminal for the shell and suspends this process, as Ctrl-Z does.
  void suspend() {
    leave_full_screen();
    suspend_self();
  }

  /// Returns whether this process is in the foreground and may use the terminal. Also returns true
  /// if standard input is not the controlling terminal, or if the terminal has been hung up, which
  /// the next write then reports as an error.
  static bool is_foreground() {
    const pid_t foreground_group = tcgetpgrp(STDIN_FILENO);
    return foreground_group < 0 || foreground_group == getpgrp();
  }

  /// Shows as much of the text as fits on the screen.
  void show(const std::string& text) {
    if (!is_foreground()) return;
    if (!saved_terminal_settings_) enter_full_screen();
    const std::size_t known_rows = window_size().ws_row;
    const std::size_t rows = known_rows > 0 ? known_rows : 24;
    std::string frame = "\x1b[H";
    std::size_t row = 0;
    for (std::size_t start = 0; start < text.size() && row + 1 < rows; ++row) {
      const auto end = text.find('\n', start);
      frame += "\x1b[K" + text.substr(start, end - start) + '\n';
      start = end + 1;
    }
    print_and_flush(clipped(frame + "\x1b[J"));
  }

 private:
  void enter_full_screen() {
    termios settings{};
    tcgetattr(STDIN_FILENO, &settings);
    saved_terminal_settings_ = settings;
    settings.c_lflag &= ~static_cast<tcflag_t>(ICANON | ECHO);
    tcsetattr(STDIN_FILENO, TCSANOW, &settings);
    print_and_flush("\x1b[?1049h\x1b[?25l");
  }

  void leave_full_screen() noexcept {
    if (!saved_terminal_settings_ || !is_foreground()) return;
    tcsetattr(STDIN_FILENO, TCSANOW, &*saved_terminal_settings_);
    saved_terminal_settings_.reset();
    try {
      print_and_flush("\x1b[?25h\x1b[?1049l");
    } catch (const OutputError&) {
      // The terminal has been hung up, so there is nothing to restore.
    }
  }

  // The terminal settings to restore. Empty while the full-screen view is not shown.
  std::optional<termios> saved_terminal_settings_;
};

}  // namespace memcachedlock::cli
