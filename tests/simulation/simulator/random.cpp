#include "simulator/random.hpp"

#include <algorithm>
#include <bit>

namespace sim {

namespace {

// The distributions of <random> differ between standard libraries, so a seed would not replay.
std::uint64_t state = 0;
bool is_fixed = false;
std::uint64_t draw() { return mix(state += 0x9e3779b97f4a7c15); }
std::uint64_t next_bits() { return is_fixed ? 0 : draw(); }

}  // namespace

std::uint64_t mix(std::uint64_t bits) {
  bits = (bits ^ bits >> 30) * 0xbf58476d1ce4e5b9;
  bits = (bits ^ bits >> 27) * 0x94d049bb133111eb;
  return bits ^ bits >> 31;
}

void seed_with(std::uint64_t seed) { state = mix(seed); }

void fix_schedule() { is_fixed = true; }

bool is_schedule_fixed() { return is_fixed; }

std::uint64_t entropy() { return draw(); }

std::uint64_t below(std::uint64_t limit) { return limit > 1 ? next_bits() % limit : 0; }

double fraction() { return static_cast<double>(next_bits() >> 11) * 0x1p-53; }

Time between(Time least, Time most) {
  if (most <= least) return most;
  const auto octaves = std::bit_width(static_cast<std::uint64_t>((most - 1ns) / least));
  const Time from = least * (std::int64_t{1} << below(static_cast<std::uint64_t>(octaves)));
  const Time span = std::min(2 * from, most) - from;
  return from + Time(below(static_cast<std::uint64_t>(span.count())));
}

}  // namespace sim
