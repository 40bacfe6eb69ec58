// ThreeServers: a fixture for scenarios with sets and majorities.
#pragma once

#include <array>
#include <memory>
#include <string>

#include "scenario.hpp"
#include "support/key_at.hpp"
#include "support/recorder.hpp"

/// The servers have been in use for longer than a restart guard, so they grant all locks at once.
class ThreeServers : public testing::Test {
 protected:
  explicit ThreeServers(const sim::ServerOptions& of_servers = {})
      : servers{sim::Server(of_servers), sim::Server(of_servers), sim::Server(of_servers)} {
    const sim::Process first_use([this] {
      mcl::MajorityLock lock(new_client(), "first", {.renew = false});
      lock.lock();
      sim::sleep(10s);
    });
  }

  [[nodiscard]] mcl::MemcachedClient new_client() const { return mcl::MemcachedClient(list); }

  /// Returns a key that begins with `key`, and has this home server.
  [[nodiscard]] std::string key_at(const sim::Server& home, std::string key = "k") const {
    return ::key_at(client, home.address(), std::move(key));
  }

  /// Returns another process, which has the key by now and keeps it for `time`.
  [[nodiscard]] sim::Process hold_elsewhere(const std::string& key, sim::Time time,
                                            bool majority = false) const {
    bool is_held = false;
    sim::Process holder([&, time] {
      mcl::Lock lock(new_client(), key, {.renew = true, .majority = majority});
      lock.lock();
      is_held = true;
      sim::sleep(time);
      EXPECT_EQ(lock.release(), mcl::Release::released);
    });
    sim::await([&] { return is_held; });
    return holder;
  }

  std::array<sim::Server, 3> servers;
  const std::string list =
      servers[0].address() + "," + servers[1].address() + "," + servers[2].address();
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client{list, {.observer = recorder}};
};
