// What one acquire of a LockSet holds.
#pragma once

#include <algorithm>
#include <memory>
#include <numeric>
#include <string>
#include <utility>
#include <vector>

#include "lease/set_lease.hpp"
#include "lease/single_lease.hpp"
#include "majority/majority_lease.hpp"
#include "memcachedlock/detail/hold.hpp"
#include "platform/thread_guards.hpp"
#include "waiting/lock_spec.hpp"

namespace memcachedlock::detail {

/// The holds of one acquire, one for each key. After a release it keeps the outcomes. Used by one
/// thread at a time, or with the mutex of the set locked.
struct SetHold {
  struct Member {
    SharedSpec spec;
    Hold hold = {};
  };

  static constexpr bool on_loop = false;  // event loops do not use sets
  explicit SetHold(const std::vector<SharedSpec>& specs)
      : leaving(specs.size()), outcomes(specs.size(), Release::released) {
    members.reserve(specs.size());
    for (const auto& spec : specs) members.push_back({spec});
  }

  void take(std::shared_ptr<MajorityLease> acquired) {
    Hold& hold = members.front().hold;
    hold.take(nullptr, hold.owner, false);
    majority = std::move(acquired);
  }
  /// If `awaits` is false, `released` may only mean that the request was sent.
  Release release(bool awaits) noexcept {
    const NoCancellation meanwhile;
    lease.reset();
    if (majority) {
      members.front().hold.clear();
      return outcomes.front() = std::exchange(majority, nullptr)->release(awaits);
    }
    for (std::size_t at = 0; at < members.size(); ++at) {
      outcomes[at] = Release::released;
      leaving[at] = members[at].hold.leave(*members[at].spec, false, outcomes[at]);
    }
    SingleLease::release_together(leaving, outcomes, true, awaits);
    std::fill(leaving.begin(), leaving.end(), nullptr);
    return std::accumulate(outcomes.begin(), outcomes.end(), Release::released, worst);
  }
  static Release worst(Release one, Release other) {
    if (one == Release::lost || other == Release::lost) return Release::lost;
    return one == Release::unavailable ? one : other;
  }
  [[nodiscard]] bool is_held() const noexcept { return members.front().hold.depth != 0; }
  [[nodiscard]] bool is_lost() const {
    return std::any_of(members.begin(), members.end(),
                       [](const Member& member) { return member.hold.is_lost(); });
  }
  /// Whether the parent has acquired this, before the fork that made this process.
  [[nodiscard]] bool is_inherited() const noexcept {
    return std::any_of(members.begin(), members.end(),
                       [](const Member& member) { return member.hold.is_inherited(); });
  }
  /// Returns the holdings of all members, except those that run without their lock.
  [[nodiscard]] std::vector<std::shared_ptr<SingleLease>> holdings() const {
    std::vector<std::shared_ptr<SingleLease>> all;
    for (const Member& member : members) {
      if (member.hold.unprotected == 0 && member.hold.holding) all.push_back(member.hold.holding);
    }
    return all;
  }
  [[nodiscard]] const std::shared_ptr<const LeaseView>& joint() {
    if (majority) lease = majority;
    if (!lease) {
      std::vector<SetLease::Part> parts;
      for (const Member& member : members) {
        parts.push_back({member.spec->key.given(), member.hold.current()});
      }
      lease = std::make_shared<const SetLease>(std::move(parts));
    }
    return lease;
  }
  [[nodiscard]] const std::vector<std::string>& lost_keys() {
    lost.clear();
    for (std::size_t at = 0; at < members.size(); ++at) {
      if (outcomes[at] == Release::lost) lost.push_back(members[at].spec->key.given());
    }
    return lost;
  }

  std::weak_ptr<const void> thread;         // see HoldsOfThreads
  bool is_exclusive = false;                // keeps other threads of the object out
  std::vector<Member> members;              // in the order in which they are locked
  std::shared_ptr<MajorityLease> majority;  // the only member's, with LockOptions::majority
  // For a release, one for each member. Allocated in advance, because a release must not fail when
  // no memory is left.
  std::vector<std::shared_ptr<SingleLease>> leaving;
  std::vector<Release> outcomes;
  std::vector<std::string> lost;           // set by lost_keys()
  std::shared_ptr<const LeaseView> lease;  // set by joint()
};

}  // namespace memcachedlock::detail
