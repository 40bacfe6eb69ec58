// This program must fail under ThreadSanitizer, or the options and suppressions of the tests would
// hide the library's races too.
#include <thread>

int main() {
  int count = 0;
  const std::jthread first([&] { ++count; });
  const std::jthread second([&] { ++count; });
}
