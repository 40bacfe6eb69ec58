// The checks of the programs in this folder. It is never edited to fit a change of the library.
#pragma once

#include <chrono>
#include <cstdio>
#include <cstdlib>
#include <thread>

#define CHECK(condition)                                        \
  if (!(condition)) {                                           \
    std::printf("%s:%d: %s\n", __FILE__, __LINE__, #condition); \
    std::fflush(stdout);                                        \
    std::_Exit(1);                                              \
  }

/// Returns whether `body` throws an exception of this type.
template <class Expected, class F>
bool throws(const F& body) {
  try {
    body();
  } catch (const Expected&) {
    return true;
  }
  return false;
}

/// Returns whether `condition` becomes true within 20 s.
template <class F>
bool eventually(const F& condition) {
  const auto end = std::chrono::steady_clock::now() + std::chrono::seconds(20);
  while (!condition()) {
    if (std::chrono::steady_clock::now() > end) return false;
    std::this_thread::sleep_for(std::chrono::milliseconds(2));
  }
  return true;
}
