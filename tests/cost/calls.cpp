// calls with_lock|with_zlock|soft|stock|set|log|slots|KEYS COUNT: makes so many calls for run.sh to
// measure, and prints how many packets they have sent. A number selects a new set of that many
// keys. `calls first` prints a line while it holds its first lock. MEMCACHEDLOCK_BEST_EFFORT
// selects the mode.
#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/socket.h>

#include <chrono>
#include <functional>
#include <iostream>
#include <map>
#include <memcachedlock/lock_set.hpp>
#include <memcachedlock/with_lock.hpp>
#include <mutex>
#include <string>
#include <utility>
#include <vector>

#include "support/local_server.hpp"
#include "wire/record.hpp"

namespace mcl = memcachedlock;

namespace {

struct Conflict {};

long packets_sent() {
  long all = 0;
  for (int descriptor = 3; descriptor < 64; ++descriptor) {
    tcp_info info{};
    socklen_t size = sizeof info;
    if (getsockopt(descriptor, IPPROTO_TCP, TCP_INFO, &info, &size) == 0)
      all += info.tcpi_data_segs_out;
  }
  return all;
}

/// Returns the average log of 16 writers, which each of their calls reads twice.
std::string log_of_sixteen() {
  const auto id = [](int writer) { return std::string(32, 'a') + '.' + std::to_string(writer); };
  std::string log = "mcl2 1800000600";
  for (int writer = 0; writer < 23; ++writer) {
    if (writer >= 16) log += " -" + id(writer - 16) + " ~1200:100:5000";
    log += " ?" + id(writer) +
           ":x:30000:1800000030:0:1800000000000:7f000001.8000:-@writer:12345:12346";
  }
  return log;
}

/// Returns the log of a semaphore with 500 holders, after 125 of them have been replaced.
std::string log_of_slots() {
  const auto id = [](int holder) { return std::string(32, 'a') + '.' + std::to_string(holder); };
  std::string log = "mcl2 1800000600";
  for (int holder = 0; holder < 625; ++holder) {
    if (holder >= 500) log += " -" + id(holder - 125);
    log += " ?" + id(holder) + ":1000:30000:1800000030:0:1800000000000:-:-@worker:12345:12346";
  }
  return log;
}

}  // namespace

// Callgrind counts within this function.
extern "C" [[gnu::noinline]] void measured(const std::function<void()>& call, int count) {
  for (; count > 0; --count) call();
}

int main(int argc, char** argv) {
  if (argc < 2) return 2;
  const bool is_stock = argv[1] == std::string("stock");
  const LocalServer server(is_stock ? std::vector<std::string>{"-M"}
                                    : std::vector<std::string>{"-M", "-F"});
  constexpr std::chrono::seconds patience{30};
  const mcl::MemcachedClient client(server.address(),
                                    {.connect_timeout = patience,
                                     .operation_timeout = patience,
                                     .restart_window = std::chrono::milliseconds(1500),
                                     .best_effort = mcl::options_from_environment().best_effort});
  if (argv[1] == std::string("first")) {
    mcl::with_lock(
        client, [] { return "first"; }, [] { std::cout << "held\n"
                                                       << std::flush; })();
    return 0;
  }
  if (argc != 3) return 2;
  const auto key = [] { return "pages/42"; };
  const std::string log = log_of_sixteen();
  const std::string slots = log_of_slots();
  mcl::LockSet set(client, {"a", "b", "c", "d", "e", "f", "g", "h"});
  const auto new_set = [&](int size) {
    return [&client, size] {
      std::vector<std::string> keys;
      keys.reserve(static_cast<std::size_t>(size));
      for (int row = 0; row < size; ++row) keys.push_back("row/" + std::to_string(1'000'000 + row));
      // Callgrind is so slow that a large set would have to extend a shorter lease.
      mcl::LockSet rows(client, std::move(keys), {.timeout = std::chrono::minutes(10)});
      const std::lock_guard guard(rows);
    };
  };
  const std::map<std::string, std::function<void()>> calls{
      {"100", new_set(100)},
      {"1000", new_set(1'000)},
      {"with_lock", mcl::with_lock(client, key, [] {})},
      {"stock", mcl::with_lock(client, key, [] {})},
      {"fixed", mcl::with_lock(client, key, [] {}, {.renew = false})},
      {"with_zlock",
       mcl::with_zlock<Conflict>(client, key, [] {}, {.on_unavailable = mcl::OnUnavailable::fail})},
      {"soft", mcl::with_zlock<Conflict>(client, key, [] {})},
      {"set", [&] { const std::lock_guard guard(set); }},
      {"log", [&] { (void)mcl::detail::Record::parse(log).value(); }},
      {"slots", [&] { (void)mcl::detail::Record::parse(slots).value(); }}};
  const auto& call = calls.at(argv[1]);
  for (int warm_up = 0; warm_up < 5; ++warm_up) call();
  const long before = packets_sent();
  measured(call, std::stoi(argv[2]));
  std::cout << packets_sent() - before << '\n';
}
