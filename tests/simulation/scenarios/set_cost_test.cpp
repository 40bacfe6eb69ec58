// The round trips of each kind of set, which must not grow with the number of keys.
#include <array>
#include <optional>

#include "event_loop.hpp"
#include "set_fixture.hpp"

namespace set_cost_test {
namespace {

constexpr std::array sizes{1, 10, 100};

enum class Call { lock, try_lock, on_event_loop };
/// Another process holds the same keys throughout, or only until the set has been extended.
enum class OtherHolder { none, stays, leaves_first };
enum class Servers { one, three, two_of_three };

struct Kind {
  const char* name;
  Servers servers;
  mcl::LockOptions options;
  /// The most round trips for each of the `sizes`, including those that run in parallel.
  std::array<int, sizes.size()> acquire, extend, release;
  Call call = Call::lock;
  OtherHolder other_holder = OtherHolder::none;
  mcl::LockType type = mcl::LockType::lock;
};

std::vector<Kind> kinds() {
  using enum Servers;
  using enum Call;
  using enum OtherHolder;
  const mcl::LockOptions reader{.mode = mcl::Mode::shared};
  const mcl::LockOptions majority{.majority = true};
  const mcl::LockOptions majority_reader{.mode = mcl::Mode::shared, .majority = true};
  const mcl::LockOptions semaphore{.slots = 2};
  const mcl::LockOptions fail_open{.on_unavailable = mcl::OnUnavailable::proceed};
  return {
      {"Exclusive", one, {}, {1, 1, 1}, {1, 1, 4}, {1, 2, 2}},
      {"Renewed", one, {.renew = true}, {1, 1, 1}, {1, 1, 4}, {1, 2, 2}},
      {"Reentrant", one, {}, {1, 1, 1}, {1, 1, 4}, {1, 2, 2}, lock, none, mcl::LockType::rlock},
      {"FailOpen",
       one,
       fail_open,
       {1, 1, 1},
       {1, 1, 4},
       {1, 2, 2},
       lock,
       none,
       mcl::LockType::zlock},
      {"TryLock", one, {}, {1, 2, 2}, {1, 1, 4}, {1, 2, 2}, try_lock},
      {"EventLoop", one, {}, {1, 1, 1}, {1, 1, 4}, {1, 2, 2}, on_event_loop},
      {"FirstReader", one, reader, {1, 1, 1}, {1, 1, 4}, {1, 2, 2}},
      {"SecondReader", one, reader, {2, 2, 2}, {1, 1, 4}, {1, 1, 1}, lock, stays},
      {"LastReader", one, reader, {2, 2, 2}, {1, 1, 4}, {3, 3, 3}, lock, leaves_first},
      {"SecondSlot", one, semaphore, {2, 2, 2}, {1, 1, 4}, {1, 1, 1}, lock, stays},
      {"Sharded", three, {}, {1, 3, 3}, {1, 3, 6}, {1, 6, 6}},
      {"ShardedOnEventLoop", three, {}, {1, 3, 3}, {1, 3, 6}, {1, 6, 6}, on_event_loop},
      {"ShardedSecondReader", three, reader, {2, 6, 6}, {1, 3, 6}, {1, 3, 3}, lock, stays},
      {"Majority", three, majority, {2, 4, 4}, {3, 9, 15}, {3, 18, 18}},
      {"MajorityOfTwoServers", two_of_three, majority, {2, 3, 3}, {2, 6, 10}, {2, 12, 12}},
      {"MajoritySecondReader",
       three,
       majority_reader,
       {4, 8, 8},
       {3, 9, 15},
       {3, 12, 12},
       lock,
       stays},
      // These two are not batched (PROTOCOL.md, "Rules of sets").
      {"MajorityTryLock", three, majority, {2, 20, 200}, {3, 9, 15}, {3, 18, 18}, try_lock},
      {"MajorityOnEventLoop",
       three,
       majority,
       {2, 20, 200},
       {3, 9, 15},
       {3, 18, 18},
       on_event_loop},
  };
}

class SetCost : public SetFixture, public testing::WithParamInterface<Kind> {
 protected:
  /// Returns the round trips of acquiring, extending and releasing a set of new keys.
  std::array<int, 3> measure(int size) {
    const auto keys = rows(size, std::to_string(++set_count) + "/");
    std::optional<sim::Process> other;
    if (kind.other_holder != OtherHolder::none) other = hold_set(address, keys, kind.options, 1s);

    mcl::LockSet set(measured, keys, kind.options, kind.type);
    const bool is_on_loop = kind.call == Call::on_event_loop;
    const int acquire = round_trips_of([&] {
      if (kind.call == Call::lock) return set.lock();
      EXPECT_TRUE(is_on_loop ? event_loop::acquire(set).get() : set.try_lock());
    });
    // The first extension of a majority lock also acquires the third replicas.
    EXPECT_TRUE(is_on_loop ? event_loop::extend(set).get() : set.extend());
    sim::sleep(100ms);
    const int extend = round_trips_of(
        [&] { EXPECT_TRUE(is_on_loop ? event_loop::extend(set).get() : set.extend()); });
    if (kind.other_holder == OtherHolder::leaves_first) other.reset();
    const int release = round_trips_of([&] {
      EXPECT_EQ(is_on_loop ? event_loop::release(set).get() : set.release(),
                mcl::Release::released);
    });
    return {acquire, extend, release};
  }

  const Kind kind = GetParam();
  const sim::Server single;
  const std::string address = kind.servers == Servers::one ? single.address() : list;
  const mcl::MemcachedClient measured{address, {.observer = recorder}};
  int set_count = 0;
};

TEST_P(SetCost, StaysWithinItsRoundTrips) {
  connect(measured, kind.options);
  if (kind.servers == Servers::two_of_three) servers[2].stop();
  for (std::size_t column = 0; column < sizes.size(); ++column) {
    // The best of several runs leaves out new connections and readings of the clock.
    auto least = measure(sizes[column]);
    for (int run = 0; run < 4; ++run)
      std::ranges::transform(least, measure(sizes[column]), least.begin(), std::ranges::min);
    EXPECT_LE(least[0], kind.acquire[column]) << "to acquire " << sizes[column] << " keys";
    EXPECT_LE(least[1], kind.extend[column]) << "to extend " << sizes[column] << " keys";
    EXPECT_LE(least[2], kind.release[column]) << "to release " << sizes[column] << " keys";
  }
}

INSTANTIATE_TEST_SUITE_P(, SetCost, testing::ValuesIn(kinds()),
                         [](const auto& test) { return std::string(test.param.name); });

}  // namespace
}  // namespace set_cost_test
