// LeaseChecker: fails a run at the moment at which a promise about holders is broken.
#pragma once

#include <deque>
#include <map>
#include <memcachedlock/lease.hpp>
#include <vector>

#include "workload/attempt.hpp"
#include "workload/fleet.hpp"

namespace workload {

/// Holds the library to each Lease::remaining() that it reports. For that long:
/// - no other holder comes, or no more than the mode allows;
/// - the servers keep the holder's entry, so no release, removal or expiry has touched it;
/// - its fencing token is above those of earlier holders.
///
/// A fail-closed lock is also owed its full `timeout`, whatever the library reports
/// (Attempt::owed). Restarts, flushes and members of a named owner are exempt. No run breaks a lock
/// by force.
///
/// The promise to a process that is killed or paused stands, too.
class LeaseChecker {
 public:
  LeaseChecker(const Plan& plan, const Fleet& fleet, const std::deque<Attempt>& attempts)
      : plan_(plan), fleet_(fleet), attempts_(attempts) {}

  /// To be called after each command that may have changed the item.
  void note_write(const std::string& item);
  /// Asks how long the lease still runs, and checks that. Returns false if it is over.
  bool look(Attempt& hold, const memcachedlock::Lease& lease);
  /// Checks that no other holder counts on the key of a call that can't see its lease.
  void check_alone(const Attempt& call) const;
  /// Checks that a key which was released stays locked until then: LockOptions::at_least.
  void expect_kept(const Attempt& hold, sim::Time until) const;
  /// Returns how many of a key's items, one or three, have the hold's process as a holder, for
  /// `left` more.
  [[nodiscard]] int replicas(const Attempt& hold, std::size_t key, sim::Time left = {}) const;

 private:
  [[nodiscard]] bool is_holder_at(const sim::Server& server, const std::string& item,
                                  const Attempt& hold, sim::Time left) const;
  void admit(Attempt& hold, std::size_t key);
  void check_tokens(const Attempt& earlier, const Attempt& hold, std::size_t key) const;
  [[nodiscard]] bool may_fall_below(const Attempt& hold, memcachedlock::FencingToken token) const;
  [[nodiscard]] bool leaves_a_trace(const Attempt& earlier, const Attempt& hold,
                                    std::size_t key) const;
  [[nodiscard]] bool may_share_lease(const Attempt& earlier, const Attempt& hold,
                                     std::size_t key) const;
  [[nodiscard]] bool has_reentered_lease_of(const Attempt& other, const Attempt& hold,
                                            std::size_t key) const;
  void check_entries(const Attempt& hold) const;
  [[nodiscard]] sim::Time guard_of(const Attempt& hold, std::size_t key, sim::Time loss) const;
  [[nodiscard]] bool may_not_know_of(const Attempt& earlier, const Attempt& hold,
                                     std::size_t key) const;

  const Plan& plan_;
  const Fleet& fleet_;
  const std::deque<Attempt>& attempts_;
  std::map<std::size_t, std::vector<Attempt*>> holds_;            // by key, in their order
  std::map<std::pair<int, std::size_t>, sim::Time> first_holds_;  // by host and key
  /// When a confirmed entry first had a COUNT, by its acquisition id and that COUNT.
  std::map<std::pair<std::string, std::uint64_t>, sim::Time> written_;
  /// When a write last left an owner on a host among the holders of an item, by holder_id().
  std::map<std::string, sim::Time> last_held_;
};

}  // namespace workload
