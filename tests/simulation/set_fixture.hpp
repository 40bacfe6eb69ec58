// SetFixture: three servers, and the means to count what a set of keys costs.
#pragma once

#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "three_servers.hpp"

class SetFixture : public ThreeServers {
 protected:
  /// Returns keys whose lock order is that of the list.
  static std::vector<std::string> rows(int count, const std::string& prefix = "row/") {
    std::vector<std::string> keys;
    keys.reserve(static_cast<std::size_t>(count));
    for (int index = 0; index < count; ++index)
      keys.push_back(prefix + std::to_string(1000 + index));
    return keys;
  }

  /// Lets the client connect to all its servers and read their metadata.
  static void connect(const mcl::MemcachedClient& by, const mcl::LockOptions& options = {}) {
    mcl::LockSet set(by, rows(16, "warm/"), options);
    set.lock();
    EXPECT_EQ(set.release(), mcl::Release::released);
  }

  /// Returns another process, which holds the keys by now, until it is killed or `time` has passed.
  static sim::Process hold_set(const std::string& address, const std::vector<std::string>& keys,
                               const mcl::LockOptions& options, sim::Time time) {
    bool is_held = false;
    sim::Process holder([&, time] {
      mcl::LockSet set(mcl::MemcachedClient(address), keys, options);
      set.lock();
      is_held = true;
      sim::sleep(time);
    });
    sim::await([&] { return is_held; });
    return holder;
  }

  static constexpr const char* foreign_holder =
      "mcl2 0 +other.1:x:3600000:0:0:1:-:-@elsewhere:1:1!";

  static void store(const sim::Server& server, const std::string& item, const std::string& value) {
    server.ask(fmt::format("set memcachedlock:{} 0 0 {}\r\n{}", item, value.size(), value));
  }

  [[nodiscard]] int round_trips_of(const std::function<void()>& call) const {
    const int before = recorder->round_trips();
    call();
    return recorder->round_trips() - before;
  }

  /// Returns how many commands have tried to store an item since the servers started.
  [[nodiscard]] long writes() const {
    long sum = 0;
    for (const sim::Server& server : servers) sum += server.counted({"cmd_set"});
    return sum;
  }
};
