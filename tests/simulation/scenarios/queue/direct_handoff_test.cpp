// A with_zlock call starts on the word of the process ahead of it (PROTOCOL.md, "Rules of direct
// handoffs"). Datagrams are much faster than a round trip to the server here, so the gap between
// two holders shows which way the lock was passed on.
#include <deque>
#include <regex>

#include "scenario.hpp"
#include "simulator/scheduler.hpp"
#include "support/lock_once.hpp"

namespace direct_handoff_test {
namespace {

struct Conflict {};
using Client = mcl::MemcachedClient;
using Work = std::function<void()>;
using Call = std::function<void(const Client&, const Work&)>;

constexpr sim::Time round_trip = 10ms;

Call zlocked(const mcl::ZLockOptions& options = {}) {
  return [=](const Client& client, const Work& work) {
    mcl::with_zlock<Conflict>(client, "key", work, options)();
  };
}

void locked(const Client& client, const Work& work) { mcl::with_lock(client, "key", work)(); }

void zlocked_with_lease(const Client& client, const Work& work) {
  mcl::with_zlock<Conflict>(client, "key", [&](const mcl::Lease& /*lease*/) { work(); })();
}

mcl::FencingToken inner_token(const Client& client) {
  const auto token = [](const mcl::Lease& lease) { return lease.fencing_token(); };
  return mcl::with_rlock(client, "key", token)();
}

/// One process's call, and what became of it.
struct Turn final : mcl::Observer {
  void on_event(const mcl::Event& event) override {
    if (event.kind == mcl::EventKind::acquired && !token) token = event.token;
    if (event.kind == mcl::EventKind::released) token_at_release = event.token;
    was_lost = was_lost || event.kind == mcl::EventKind::lost;
  }
  void on_grant(std::string_view /*server*/, mcl::GrantKind kind) override {
    grants.push_back(kind);
  }

  sim::Time start = sim::never;
  sim::Time end = sim::never;
  std::optional<mcl::FencingToken> token;
  mcl::FencingToken token_at_release;
  bool was_lost = false;
  std::vector<mcl::GrantKind> grants;
};

class DirectHandoff : public testing::Test {
 protected:
  DirectHandoff() {
    sim::Process([this] { warm_up(Client(server.address())); }).join();
    server.host().lag = round_trip;
  }

  /// Starts a process that makes `call` two round trips after the previous one. Its work takes
  /// `length`, and ends with `last_step`.
  const Turn& add(const Call& call, sim::Time length,
                  const std::function<void(const Client&)>& last_step = {}) {
    const auto turn = turns_.emplace_back(std::make_shared<Turn>());
    next_call_at = std::max(next_call_at, sim::now() + 1s) + 2 * round_trip;
    processes_.emplace_back([=, this, at = next_call_at] {
      const Client client(server.address(), {.observer = turn, .best_effort = is_best_effort});
      // A short renewed lease opens the background connection, which a handoff would wait for.
      mcl::Lock first(client, sim::this_host().name, {.timeout = 2s});
      first.lock();
      EXPECT_EQ(first.release(), mcl::Release::released);
      turn->token.reset();
      sim::sleep(at - sim::now());
      call(client, [&] {
        turn->start = sim::now();
        sim::sleep(length);
        if (last_step) last_step(client);
        turn->end = sim::now();
      });
    });
    return *turn;
  }
  void finish() { processes_.clear(); }

  /// Returns whether `second` has started without waiting for the release of `first`.
  bool is_direct(const Turn& first, const Turn& second) {
    finish();
    EXPECT_GE(second.start, first.end);
    return second.start - first.end < round_trip / 4;
  }
  /// Changes the fencing epoch in the server metadata by `step`, and gives it a new CAS id.
  void rewrite_metadata(std::uint64_t step) const {
    std::smatch words;
    const std::string old_value = server.get("memcachedlock:^server");
    ASSERT_TRUE(std::regex_match(old_value, words, std::regex(R"((\S+ \S+ )(\d+)(.*))")));
    const std::string value =
        words.str(1) + std::to_string(std::stoull(words.str(2)) + step) + words.str(3);
    (void)server.ask(fmt::format("set memcachedlock:^server 0 0 {}\r\n{}", value.size(), value));
  }

  sim::Server server;
  const std::function<void(const Client&)> lose_release = [this](const Client& /*client*/) {
    sim::drop_packets(&sim::this_host(), &server.host(), 5s);
  };
  bool is_best_effort = false;
  sim::Time next_call_at{};

 private:
  std::vector<std::shared_ptr<Turn>> turns_;
  std::deque<sim::Process> processes_;
};

TEST_F(DirectHandoff, PassesAKeyAlongAQueueWithoutTokens) {
  for (const bool mode : {false, true}) {
    is_best_effort = mode;
    const Turn& first = add(zlocked(), 110ms);
    const Turn& second = add(zlocked(), 1ms);
    const Turn& third = add(zlocked(), 1ms);
    EXPECT_TRUE(is_direct(first, second));
    EXPECT_TRUE(is_direct(second, third));
    EXPECT_EQ(third.token, mcl::FencingToken{});
    EXPECT_FALSE(first.was_lost || second.was_lost || third.was_lost);
    EXPECT_EQ(server.get("memcachedlock:key"), "");
  }
}

TEST_F(DirectHandoff, ThatIsDeclinedAfterALongWaitStillCountsAsANotification) {
  add(zlocked(), 300ms);
  const Turn& second = add(zlocked(), 300ms);
  const Turn& third = add(zlocked(), 1ms);
  EXPECT_FALSE(is_direct(second, third));
  EXPECT_EQ(third.grants, std::vector{mcl::GrantKind::notified});
}

TEST_F(DirectHandoff, NeedsAnUnexposedLeaseOnBothSides) {
  const Call named = zlocked({.owner = mcl::OwnerId::named("team")});
  for (const Call& other : {Call(locked), Call(zlocked_with_lease), named}) {
    const Turn& first = add(zlocked(), 110ms);
    const Turn& second = add(other, 30ms);
    const Turn& third = add(zlocked(), 1ms);
    EXPECT_FALSE(is_direct(first, second));
    EXPECT_FALSE(is_direct(second, third));
  }
}

TEST_F(DirectHandoff, IsNotOfferedAfterAnInnerLockHasSeenTheLease) {
  const Turn& first = add(zlocked(), 80ms, inner_token);
  EXPECT_FALSE(is_direct(first, add(zlocked(), 1ms)));
}

TEST_F(DirectHandoff, IsOnlyAHintForAFailClosedLock) {
  for (const Call& call : {Call(locked), zlocked()}) {
    const Turn& first = add(call, 80ms);
    const Turn& second = add(locked, 1ms);
    finish();
    EXPECT_TRUE(sim::is_within(second.start - first.end, round_trip, round_trip * 3 / 2));
  }
}

TEST_F(DirectHandoff, SurvivesALostReleaseAndYieldsAHigherToken) {
  for (const sim::Time length : {sim::Time(1ms), sim::Time(1s)}) {
    mcl::FencingToken token;
    const Turn& first = add(zlocked(), 80ms, lose_release);
    const Turn& second = add(zlocked(), length, [&](const Client& client) {
      EXPECT_LT(sim::time_of([&] { token = inner_token(client); }), 5 * round_trip);
    });
    EXPECT_TRUE(is_direct(first, second));
    EXPECT_FALSE(second.was_lost);
    EXPECT_GT(token, first.token);
    EXPECT_EQ(second.token_at_release, second.token);
    sim::sleep(10s);
  }
}

TEST_F(DirectHandoff, RemovesAPredecessorWhoseReleaseIsLost) {
  (void)add(zlocked(), 80ms, lose_release);
  const Turn& second = add(zlocked(), 1ms);
  sim::await([&] { return second.end != sim::never; });
  sim::sleep(4 * round_trip);
  EXPECT_EQ(server.get("memcachedlock:key"), "");
}

TEST_F(DirectHandoff, IsNoLossForAPredecessorWhoseReleaseReachesANewRecord) {
  for (const bool mode : {false, true}) {
    is_best_effort = mode;
    const Turn& first = add(zlocked(), 80ms, [this](const Client& /*client*/) {
      sim::drop_packets(&sim::this_host(), &server.host(), 100ms);
    });
    const auto twice = [](const Client& client, const Work& work) {
      zlocked()(client, work);
      zlocked()(client, [] { sim::sleep(500ms); });
    };
    EXPECT_TRUE(is_direct(first, add(twice, 1ms)));
    EXPECT_FALSE(first.was_lost);
  }
}

TEST_F(DirectHandoff, IsNotOfferedByAWaiterThatGivesUp) {
  const Turn& first = add(zlocked(), 150ms);
  const auto give_up = [](const Client& client, const Work& /*work*/) {
    EXPECT_FALSE(mcl::with_zlock<Conflict>(client, "key", [] {}, {.max_wait = 60ms}).try_call());
  };
  (void)add(give_up, 0ms);
  const Turn& third = add(zlocked(), 1ms);
  finish();
  EXPECT_GE(third.start, first.end);
}

// Another waiter could remove an unconfirmed predecessor together with this one.
TEST_F(DirectHandoff, IsDeclinedByAWaiterThatCouldSoonCountAsInactive) {
  const Turn& first = add(zlocked(), 350ms);
  EXPECT_FALSE(is_direct(first, add(zlocked(), 1ms)));
}

TEST_F(DirectHandoff, IsDeclinedFromAnotherFencingEpoch) {
  const Turn& first = add(zlocked(), 120ms);
  sim::at(next_call_at + round_trip * 7 / 2, [this] { rewrite_metadata(5); });
  EXPECT_FALSE(is_direct(first, add(zlocked(), 1ms)));
}

TEST_F(DirectHandoff, IsDeclinedAfterAPollHasShownOtherMetadata) {
  for (const bool is_changed : {false, true}) {
    const Turn& first = add(zlocked({.timeout = 1s}), 480ms);
    const Turn& second = add(zlocked({.timeout = 1s}), 1ms);
    if (is_changed) sim::at(next_call_at + 4 * round_trip, [this] { rewrite_metadata(0); });
    EXPECT_EQ(is_direct(first, second), !is_changed);
  }
}

TEST_F(DirectHandoff, KeepsTheOrderIfDatagramsAreLostOrDuplicated) {
  sim::faults.udp_loss = sim::faults.udp_double = 0.3;
  const Turn* previous = &add(zlocked(), 150ms);
  std::vector<const Turn*> waiters;
  for (int number = 0; number < 5; ++number) waiters.push_back(&add(zlocked(), 5ms));
  finish();
  for (const Turn* const turn : waiters) EXPECT_GE(turn->start, std::exchange(previous, turn)->end);
}

}  // namespace
}  // namespace direct_handoff_test
