// with_lock lets one process at a time write a file.
#include <sys/wait.h>
#include <unistd.h>

#include <chrono>
#include <cstdio>
#include <fstream>
#include <string>

#include "memcachedlock/memcachedlock.hpp"

using namespace std::chrono_literals;

namespace {

int add_one(const std::string& path) {
  int value = 0;
  std::ifstream(path) >> value;
  std::ofstream(path) << ++value;
  return value;
}

}  // namespace

int main() {
  const std::string path = "counter.txt";
  std::ofstream(path) << 0;

  // The key identifies the object that the call writes, which here is a file.
  const auto key_fn = [](const std::string& file) { return "files/" + file; };
  const auto locked_add_one =
      memcachedlock::with_lock(key_fn, add_one, {.timeout = 10s, .max_wait = 1min});

  constexpr int processes = 4;
  for (int i = 0; i < processes; ++i) {
    if (fork() == 0) {
      for (int round = 0; round < 50; ++round) locked_add_one(path);
      _exit(0);
    }
  }
  for (int i = 0; i < processes; ++i) wait(nullptr);

  const int last = locked_add_one(path);  // same parameters and result as add_one()
  std::printf("counted to %d\n", last);
  return last == 201 ? 0 : 1;
}

// Prints:
// counted to 201
