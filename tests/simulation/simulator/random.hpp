// The one source of chance in a run. Every draw follows from the seed.
#pragma once

#include <cstdint>
#include <initializer_list>
#include <iterator>

#include "simulator/time.hpp"

namespace sim {

void seed_with(std::uint64_t seed);

/// Makes every later draw except entropy() return its lowest value, and makes steps take no time.
/// The order of threads and packets then depends neither on the seed nor on the number of steps.
void fix_schedule();
[[nodiscard]] bool is_schedule_fixed();

/// Returns the random bits that the library receives from the operating system.
[[nodiscard]] std::uint64_t entropy();

/// Returns a number from 0 to `limit` - 1.
[[nodiscard]] std::uint64_t below(std::uint64_t limit);
/// Returns a number from 0 up to, but not including, 1.
[[nodiscard]] double fraction();
[[nodiscard]] inline bool chance(double probability) {
  return probability > 0 && fraction() < probability;
}
/// Returns a time for which each order of magnitude is equally likely.
[[nodiscard]] Time between(Time least, Time most);

template <class T>
[[nodiscard]] T one_of(std::initializer_list<T> choices) {
  return choices.begin()[below(choices.size())];
}
template <class Range>
[[nodiscard]] auto& element_of(Range& range) {
  return *std::next(range.begin(), static_cast<std::ptrdiff_t>(below(range.size())));
}

/// Spreads each bit of the input over the output: the finalizer of SplitMix64.
[[nodiscard]] std::uint64_t mix(std::uint64_t bits);

}  // namespace sim
