// What the benchmarks share.
//
// Each measurement has its own key or its own server, because unlock() does not wait for the
// server: the last release of one measurement may arrive after the next measurement has begun.
#pragma once

#include <algorithm>
#include <chrono>
#include <cstdlib>
#include <ctime>
#include <functional>
#include <string>
#include <vector>

/// With BRIEF in the environment, a benchmark runs only a few small cases. That shows that it
/// works, and its figures mean nothing.
inline const bool brief = std::getenv("BRIEF") != nullptr;

/// Returns a key that this process has not used yet. All keys have the same length.
inline std::string new_key() {
  static int number = 100'000;
  return "key" + std::to_string(number++);
}

/// Uses that much processor time. Unlike a sleep, it takes longer if the cores are busy.
inline void compute_for(std::chrono::nanoseconds time) {
  const auto used = [] {
    timespec now{};
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now);
    return std::chrono::seconds(now.tv_sec) + std::chrono::nanoseconds(now.tv_nsec);
  };
  const auto end = used() + time;
  while (used() < end) {
  }
}

/// Returns the median of one figure over the rounds, or of the values themselves by default.
template <class Figures, class Projection = std::identity>
double median(std::vector<Figures> rounds, Projection figure = {}) {
  std::ranges::sort(rounds, {}, figure);
  return std::invoke(figure, rounds[rounds.size() / 2]);
}
