// The order of mutexes (src/THREADS.md), in the builds that check it.
#include "platform/mutex.hpp"

#include <gtest/gtest.h>
#include <unistd.h>

#include <mutex>
#include <thread>

#if MCL_CHECK_MUTEX_ORDER

namespace memcachedlock::detail {
namespace {

void lock_one_of(Mutex::Rank rank) {
  Mutex mutex(rank);
  const MutexLock lock(mutex);
}

TEST(MutexOrder, AnInversionAbortsAtItsFirstOccurrence) {
  Mutex entry(Mutex::entry);
  const MutexLock lock(entry);
  EXPECT_DEATH(lock_one_of(Mutex::lease), "holds_later_rank");
}

TEST(MutexOrder, AllowsEqualAndLaterRanksAndTries) {
  Mutex entry(Mutex::entry);
  Mutex lease(Mutex::lease);
  const MutexLock lock(entry);
  for (const auto rank : {Mutex::unranked, Mutex::entry, Mutex::scheduler}) lock_one_of(rank);
  std::thread(lock_one_of, Mutex::lease).join();

  const std::unique_lock tried(lease, std::try_to_lock);
  lease.assert_held();
}

TEST(MutexOrder, AssertHeldAbortsWithoutTheMutex) {
  const Mutex entry(Mutex::entry);
  EXPECT_DEATH(entry.assert_held(), "held_");
}

TEST(MutexOrder, AForkedChildCanUnlockWhatItsThreadHeld) {
  Mutex entry(Mutex::entry);
  std::unique_lock lock(entry);
  const auto child = [&] {
    lock.unlock();
    lock_one_of(Mutex::lease);
    _exit(0);
  };
  EXPECT_EXIT(child(), ::testing::ExitedWithCode(0), "");
}

}  // namespace
}  // namespace memcachedlock::detail

#endif
