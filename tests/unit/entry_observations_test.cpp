// Which entries count as a slow holder.
#include "waiting/entry_observations.hpp"

#include <gtest/gtest.h>

#include "platform/process.hpp"

namespace memcachedlock::detail::entry_observations_test {
namespace {

using namespace std::chrono_literals;

TEST(EntryObservations, TimeALocalHolderFromItsGrant) {
  const RoutedLock lock(
      std::make_shared<const LockSpec>(std::make_shared<Cluster>("127.0.0.1:1", ClientOptions{}),
                                       Key("observed:", "", "key"), LockOptions{}, LockType::lock));
  Record record;
  record.entries = {{.acquisition_id = "other", .lease = 1s, .who = "-@there:1:1"},
                    {.acquisition_id = next_acquisition_id(), .lease = 1s, .who = "-@here:1:1"}};
  auto now = Clock::now();
  const auto slow_holder_after = [&](Clock::duration time) {
    for (const auto end = now + time; now < end; now += 100ms) {
      ++record.entries.back().count;
      (void)observe_entries(lock, record, now);
    }
    const auto holder = take_slow_holder(lock, 1h);
    return holder ? std::optional(holder->label) : std::nullopt;
  };

  EXPECT_EQ(slow_holder_after(5s), std::nullopt);
  record.entries.erase(record.entries.begin());
  EXPECT_EQ(slow_holder_after(2s), std::nullopt);
  EXPECT_EQ(slow_holder_after(2s), "here:1:1");
}

TEST(EntryObservations, NameAReaderInThisProcessOrElseTheOldest) {
  const auto cluster = std::make_shared<Cluster>("127.0.0.1:1", ClientOptions{});
  for (const bool has_local_reader : {false, true}) {
    const RoutedLock lock(std::make_shared<const LockSpec>(
        cluster, Key("observed:", "", has_local_reader ? "local" : "remote"), LockOptions{},
        LockType::lock));
    Record record;
    record.entries = {{.acquisition_id = "oldest", .who = "-@there:1:1"},
                      {.acquisition_id = has_local_reader ? next_acquisition_id() : "second",
                       .who = "-@here:1:1"},
                      {.acquisition_id = "newest", .who = "-@there:2:2"}};
    const auto start = Clock::now();
    for (const auto elapsed : {0s, 4s}) {
      for (Entry& entry : record.entries) {
        entry.capacity = unlimited;
        entry.lease = 1s;
        ++entry.count;
      }
      (void)observe_entries(lock, record, start + elapsed);
    }
    EXPECT_EQ(take_slow_holder(lock, 1h).value_or(LiveHolder{}).label,
              has_local_reader ? "here:1:1" : "there:1:1");
  }
}

}  // namespace
}  // namespace memcachedlock::detail::entry_observations_test
