// How a set ends: by a timeout, by its destructor, or by a call that does not fit.
#include "event_loop.hpp"
#include "three_servers.hpp"

namespace set_end_test {
namespace {

class SetEnd : public ThreeServers {};

TEST_F(SetEnd, ByATimeoutOnALoopFreesTheOtherKeysFirst) {
  const std::vector<std::string> keys{key_at(servers[0], "a"), key_at(servers[1], "b"),
                                      key_at(servers[2], "c")};
  for (const bool majority : {false, true}) {
    const sim::Process holder = hold_elsewhere(keys[1], 1s, majority);
    mcl::LockSet set(client, keys, {.majority = majority});
    EXPECT_FALSE(event_loop::acquire(set, 0s).get());
    for (const sim::Server& server : servers) {
      for (const std::string& item : {keys[0], "^1^" + keys[0], keys[2]}) {
        EXPECT_EQ(server.get("memcachedlock:" + item), "");
      }
    }
  }
}

TEST_F(SetEnd, ShowsObserversTheSetThatEnds) {
  struct Reader : mcl::Observer {
    void on_event(const mcl::Event& event) override {
      if (event.kind == mcl::EventKind::released) seen.push_back(set->keys().back());
    }
    const mcl::LockSet* set = nullptr;
    std::vector<std::string> seen;
  };
  const auto reader = std::make_shared<Reader>();
  const mcl::MemcachedClient watched(list, {.observer = reader});
  {
    mcl::LockSet set(watched, {"the first key, with a long name"});
    reader->set = &set;
    set.lock();
    set = mcl::LockSet(watched, {"the second key, with a long name"});
    set.lock();
  }
  EXPECT_EQ(reader->seen, (std::vector<std::string>{"the first key, with a long name",
                                                    "the second key, with a long name"}));
}

TEST_F(SetEnd, ByAReservationIsRefusedForAMajority) {
  struct Reserving : mcl::MajorityLock {
    using MajorityLock::MajorityLock;
    using MajorityLock::reserve;
  };
  Reserving lock(client, "key");
  lock.lock();
  EXPECT_THROW(lock.reserve(1s), mcl::InvalidOption);
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

}  // namespace
}  // namespace set_end_test
