// A service with the settings of the manual's request handler keeps responding at every latency of
// memcached, from zero to twice the network timeout.
#include <algorithm>
#include <deque>
#include <string>
#include <vector>

#include "scenario.hpp"
#include "support/lock_types.hpp"

namespace brownout_test {
namespace {

constexpr int network_timeout_ms = 50;

/// The parameter is the delay of each response in milliseconds.
class Brownout : public testing::TestWithParam<int> {
 protected:
  /// Serves 75 requests per second with 16 threads. Half of the requests go to two hot rows.
  void serve() {
    mcl::ClientOptions options;
    options.connect_timeout = options.operation_timeout = network_timeout_ms * 1ms;
    options.observer = std::make_shared<mcl::WarningObserver>(
        nullptr, [](mcl::WarningKind kind, std::string_view line) {
          EXPECT_NE(kind, mcl::WarningKind::self_wait) << line;
        });
    const auto write = mcl::with_zlock<Conflict>(
        mcl::MemcachedClient(server.address(), options),
        [](std::uint64_t row) { return "rows/" + std::to_string(row); },
        [](std::uint64_t) { sim::sleep(3ms); },
        {.timeout = 500ms, .max_attempts = 10, .max_pending = 8});

    sim::Time next_arrival = sim::now();
    const auto handle_requests = [&] {
      while (next_arrival < end) {
        const sim::Time arrival = next_arrival += static_cast<int>(sim::below(27)) * 1ms;
        sim::sleep(std::max(arrival - sim::now(), sim::Time{}));
        try {
          write(sim::chance(0.5) ? sim::below(2) : 2 + sim::below(50));
        } catch (const mcl::Overloaded&) {
          ++rejected;
        }
        ++requests;
        longest = std::max(longest, sim::now() - arrival);
      }
    };
    std::vector<std::jthread> threads(16);
    for (std::jthread& thread : threads) thread = std::jthread(handle_requests);
  }

  /// `lets_pass` runs before requests and responses, but only a response follows a command at once.
  void delay_responses() {
    server.after_command = [this](auto...) { last_command_at = sim::now(); };
    server.lets_pass = [this](const sim::Host&) {
      if (sim::now() == last_command_at) sim::sleep(GetParam() * 1ms);
      return true;
    };
  }

  sim::Server server;
  const sim::Time end = sim::now() + 9s;
  sim::Time last_command_at{};
  sim::Time longest{};
  int requests = 0;
  int rejected = 0;
};

TEST_P(Brownout, DelaysNoRequestByASecond) {
  std::deque<sim::Process> processes;
  for (int number = 0; number < 4; ++number) processes.emplace_back([this] { serve(); });
  sim::sleep(2s);
  delay_responses();
  processes.clear();

  EXPECT_TRUE(sim::is_within(longest, 0s, 1s));
  EXPECT_LT(rejected, requests / 50);
}

INSTANTIATE_TEST_SUITE_P(Latencies, Brownout, testing::Range(0, 2 * network_timeout_ms + 1, 4),
                         testing::PrintToStringParamName());

}  // namespace
}  // namespace brownout_test
