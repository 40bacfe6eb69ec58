// Metrics of locks, as a service would expose them: curl http://127.0.0.1:PORT/metrics
#include <prometheus/exposer.h>
#include <prometheus/registry.h>
#include <prometheus/text_serializer.h>

#include <iostream>
#include <memory>
#include <sstream>
#include <string>

#include "memcachedlock/memcachedlock.hpp"
#include "memcachedlock/prometheus.hpp"

int main() {
  const auto registry = std::make_shared<prometheus::Registry>();
  prometheus::Exposer exposer("127.0.0.1:0");  // a free port
  exposer.RegisterCollectable(registry);

  auto options = memcachedlock::options_from_environment();
  const auto metrics = std::make_shared<memcachedlock::PrometheusObserver>(registry);
  options.observer = std::make_shared<memcachedlock::WarningObserver>(metrics);  // keeps warnings
  const memcachedlock::MemcachedClient client(memcachedlock::servers_from_environment(), options);
  for (int i = 0; i < 3; ++i) {
    memcachedlock::Lock lock(client, "report", {.scope = "example"});
    lock.lock();
  }
  // Prints some lines of what Prometheus reads.
  std::istringstream scraped(prometheus::TextSerializer().Serialize(registry->Collect()));
  for (std::string line; std::getline(scraped, line);) {
    for (const char* name : {"contended_total{", "held{", "wait_seconds_count{"}) {
      if (line.starts_with(std::string("memcachedlock_") + name)) std::cout << line << '\n';
    }
  }
}

// Prints:
// memcachedlock_contended_total{lock="lock",mode="exclusive",scope="example"} 0
// memcachedlock_held{lock="lock",mode="exclusive",scope="example"} 0
// memcachedlock_wait_seconds_count{lock="lock",mode="exclusive",scope="example"} 3
