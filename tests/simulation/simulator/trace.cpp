#include "simulator/trace.hpp"

#include <sys/mman.h>
#include <unistd.h>

#include <cstdio>
#include <new>

#include "simulator/random.hpp"
#include "simulator/scheduler.hpp"

namespace sim {

Report& report() {
  static Report& shared = *new (mmap(nullptr, sizeof(Report), PROT_READ | PROT_WRITE,
                                     MAP_SHARED | MAP_ANONYMOUS, -1, 0)) Report;
  return shared;
}

void add_to_digest(std::uint64_t bits) {
  Report& shared = report();
  shared.time = now();
  shared.digest = mix(shared.digest + bits) + static_cast<std::uint64_t>(now().count());
}

void print_trace_line(std::string_view text) {
  const std::string thread =
      running != nullptr ? fmt::format("{}/t{}", running->process.host.name, running->number) : "";
  fmt::print("{:11.6f} {:8} {}\n", in_seconds(now()), thread, text);
  std::fflush(stdout);
}

std::string printable(std::string_view bytes) {
  std::string text;
  for (const char byte : bytes) {
    if (byte == '\r') continue;
    text += byte == '\n' ? '|' : byte >= ' ' && byte <= '~' ? byte : '.';
  }
  return text;
}

std::string& standard_error() {
  static std::string text;
  return text;
}

void count(std::string_view name) {
  name = name.substr(0, sizeof Report::Counter::name - 1);
  for (Report::Counter& counter : report().counters) {
    if (counter.value == 0) name.copy(counter.name.data(), name.size());
    if (counter.name[name.size()] != '\0' || counter.name.data() != name) continue;
    ++counter.value;
    return;
  }
}

void pass() {
  report().has_passed = true;
  _exit(0);
}

void fail_with(std::string_view reason) {
  note("FAILED: {}", reason);
  report().time = now();
  reason.copy(report().failure.data(), report().failure.size() - 1);
  _exit(1);
}

}  // namespace sim
