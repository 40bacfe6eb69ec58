// What a run says about itself: its trace, its counters and its verdict.
#pragma once

#include <fmt/core.h>

#include <array>
#include <cstdint>
#include <string>
#include <string_view>

#include "simulator/time.hpp"

namespace sim {

/// The memory that a run shares with the program that forked it, so that a crash loses nothing.
struct Report {
  bool is_tracing = false;

  // Of the present run.
  bool has_passed = false;
  std::uint64_t digest = 0;  ///< Two runs with the same digest took the same course.
  Time time{};
  std::array<char, 2'000> failure{};

  // Of all runs.
  struct Counter {
    std::array<char, 120> name{};
    std::uint64_t value = 0;
  };
  std::array<Counter, 300> counters{};
};
[[nodiscard]] Report& report();

void add_to_digest(std::uint64_t bits);
void print_trace_line(std::string_view text);
/// Returns bytes of a request or an answer as one printable line.
[[nodiscard]] std::string printable(std::string_view bytes);

/// Adds a line to the trace.
template <class... Args>
void note(fmt::format_string<Args...> format, Args&&... args) {
  if (report().is_tracing) print_trace_line(fmt::format(format, std::forward<Args>(args)...));
}

/// What the library has written to standard error in all processes of this run.
[[nodiscard]] std::string& standard_error();

/// Counts an event over all runs, for `--counts`.
void count(std::string_view name);

[[noreturn]] void pass();
[[noreturn]] void fail_with(std::string_view reason);
/// Ends the run as failed.
template <class... Args>
[[noreturn]] void fail(fmt::format_string<Args...> format, Args&&... args) {
  fail_with(fmt::format(format, std::forward<Args>(args)...));
}

}  // namespace sim
