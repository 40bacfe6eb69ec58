// Hold counts how often a lock object is locked. With memcached away, a ZLock is locked without
// protection.
#include "memcachedlock/detail/hold.hpp"

#include <gtest/gtest.h>

#include <memory>
#include <system_error>

#include "cluster/cluster.hpp"
#include "memcachedlock/detail/lock_state.hpp"
#include "platform/process.hpp"
#include "waiting/lock_spec.hpp"

namespace memcachedlock::detail {
namespace {

LockSpec spec_of(LockType type, OwnerId owner = OwnerId::this_thread()) {
  LockOptions options;
  options.owner = std::move(owner);
  return {std::make_shared<Cluster>("127.0.0.1:1", ClientOptions{}), Key("hold:", "", "key"),
          options, type};
}

TEST(Holds, AreFreeAtFirst) {
  const LockSpec spec = spec_of(LockType::lock);
  Hold hold;
  EXPECT_FALSE(hold.is_inherited());
  EXPECT_FALSE(hold.enter_unprotected(spec));
  EXPECT_EQ(hold.depth, 0U);
  EXPECT_THROW(hold.require(spec), std::system_error);
  Release outcome{};
  EXPECT_THROW((void)hold.leave(spec, false, outcome), std::system_error);
}

TEST(Holds, OfALockAreNotEnteredAgain) {
  const LockSpec spec = spec_of(LockType::lock);
  Hold hold;
  hold.take(nullptr, OwnerId::this_thread(), false);
  EXPECT_THROW((void)hold.enter_unprotected(spec), std::system_error);
  EXPECT_EQ(hold.depth, 1U);
}

TEST(Holds, CountLevelsWithoutTheLock) {
  const LockSpec spec = spec_of(LockType::zlock);
  Hold hold;
  hold.take_unprotected(OwnerId::this_thread());
  EXPECT_TRUE(hold.enter_unprotected(spec));
  EXPECT_EQ(hold.depth, 2U);
  Release outcome = Release::released;
  EXPECT_EQ(hold.leave(spec, false, outcome), nullptr);
  EXPECT_EQ(outcome, Release::unavailable);
  hold.require(spec);
  outcome = Release::released;
  EXPECT_EQ(hold.leave(spec, false, outcome), nullptr);
  EXPECT_EQ(outcome, Release::unavailable);
  EXPECT_THROW(hold.require(spec), std::system_error);
  EXPECT_FALSE(hold.enter_unprotected(spec));  // so it must ask memcached again
}

TEST(Holds, GiveBackTheHoldingOfALock) {
  const LockSpec spec = spec_of(LockType::lock);
  Hold hold;
  hold.take(nullptr, OwnerId::this_thread(), true);
  EXPECT_TRUE(hold.on_loop);
  Release outcome{};
  EXPECT_EQ(hold.leave(spec, false, outcome), nullptr);
  EXPECT_EQ(hold.depth, 0U);
  EXPECT_FALSE(hold.on_loop);
}

TEST(Holds, AreOfTheProcessThatMadeThem) {
  const LockSpec spec = spec_of(LockType::rlock);
  Hold hold;
  hold.take_unprotected(OwnerId::this_thread());
  hold.generation = process_generation() + 1;  // as after a fork
  EXPECT_TRUE(hold.is_inherited());
  EXPECT_THROW(hold.require(spec), std::system_error);
  EXPECT_FALSE(hold.enter_unprotected(spec));  // forgets the parent's hold
  EXPECT_EQ(hold.depth, 0U);
  EXPECT_FALSE(hold.is_inherited());
}

TEST(Holds, OnLoopsTheLockObjectIsTheOwner) {
  const LockSpec spec = spec_of(LockType::rlock);
  LockState one(std::make_shared<const LockSpec>(spec.cluster, spec.key, spec.options, spec.type));
  LockState other(one.shared_spec());
  const auto owner_on_loop = [&](LockState& state) {
    LockState::Entry entry(state, spec, true);
    return entry.hold().owner_for(spec, true);
  };
  const OwnerId on_loop = owner_on_loop(one);
  EXPECT_NE(on_loop, OwnerId::this_thread().resolved());
  EXPECT_EQ(owner_on_loop(one), on_loop);  // an object keeps its owner
  EXPECT_NE(owner_on_loop(other), on_loop);
  EXPECT_EQ(LockState::Entry(one, spec, false).hold().owner_for(spec, false),
            OwnerId::this_thread().resolved());
  LockState moved(std::move(one));
  EXPECT_EQ(owner_on_loop(moved), on_loop);
}

TEST(Holds, KeepTheOwnerThatLockedThem) {
  const OwnerId named = OwnerId::unique();
  const LockSpec spec = spec_of(LockType::rlock, named);
  Hold hold;
  EXPECT_EQ(hold.owner_for(spec, true), named);
  const OwnerId first = OwnerId::unique();
  hold.take_unprotected(first);
  EXPECT_EQ(hold.owner_for(spec, false), first);
}

}  // namespace
}  // namespace memcachedlock::detail
