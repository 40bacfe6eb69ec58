// Gives the library's warnings to the service's own logger, with a level.
#include <iostream>
#include <memory>
#include <string_view>

#include "memcachedlock/memcachedlock.hpp"

namespace {

/// Stands for a logger such as spdlog.
namespace logger {
void warn(std::string_view line) { std::cout << "[warning] " << line << '\n'; }
void error(std::string_view line) { std::cout << "[error] " << line << '\n'; }
}  // namespace logger

void log_warning(memcachedlock::WarningKind kind, std::string_view line) {
  kind == memcachedlock::WarningKind::lost_lease ? logger::error(line) : logger::warn(line);
}

}  // namespace

int main() {
  const std::shared_ptr<memcachedlock::Observer> metrics;  // none in this example
  auto options = memcachedlock::options_from_environment();
  options.observer = std::make_shared<memcachedlock::WarningObserver>(metrics, log_warning);
  const memcachedlock::MemcachedClient client(memcachedlock::servers_from_environment(), options);

  memcachedlock::Lock lock(client, "report");
  lock.unlock();  // a mistake, because the lock is not held
}

// Prints:
// [warning] memcachedlock: unlock() has no effect: "report" is not held
