#include "hand_over.hpp"

#include <cassert>
#include <chrono>
#include <memory>
#include <string>
#include <utility>

#include "../entry/cleanup_queue.hpp"
#include "../entry/entry_writer.hpp"
#include "../entry/lock_item.hpp"
#include "../entry/removal.hpp"
#include "../platform/process.hpp"
#include "../platform/scheduler.hpp"
#include "../waiting/local_queue.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

// Limits for passing a lock between the threads of one process while other processes wait.
constexpr unsigned max_passes = 8;
constexpr milliseconds max_cohort{50};

bool is_used_up(const Cohort& cohort) {
  return cohort.passes >= max_passes || Clock::now() - cohort.since >= max_cohort;
}

/// Whether `next` may replace our entry. If it has an entry in the queue, it must wait for that. If
/// the record has other entries, shared locks are not handed over, because waiting writers would be
/// passed. Nor are those of a named owner, because its other members may hold by our entry.
bool may_hand_over(const HeldEntry& own, const LocalQueue::Claim& next, const Cohort& cohort)
    MCL_REQUIRES(own.mutex) {
  if (is_used_up(cohort) && own.record.waiters() != 0) return false;
  const RoutedLock& theirs = next.lock_request().lock;
  if (theirs.server().name() != own.lock.server().name()) return false;
  if (next.is_queued() || !own.record.holds(own.acquisition_id)) return false;
  if (own.record.entries.size() == 1) return true;
  const Capacity capacity = own.lock->capacity;
  if (capacity == unlimited || theirs->capacity != capacity) return false;
  return own.record.find(own.acquisition_id)->owner() == "-" &&
         !next.lock_request().owner.is_named();
}

/// Whether `next` may go on with our entry as it is (PROTOCOL.md, "Rules of reused entries").
bool may_reuse(const HeldEntry& own, const LocalQueue::Claim& next, const Cohort& cohort)
    MCL_REQUIRES(own.mutex) {
  // Only a request shows whether other processes have begun to wait.
  if (is_used_up(cohort) || !may_hand_over(own, next, cohort)) return false;

  // A renewal that was not answered may still arrive, during the next call.
  if (own.unacked_writes > 0) return false;

  // The servers have admitted the entry for our client and our `timeout`.
  const RoutedLock& theirs = next.lock_request().lock;
  const bool is_alike = theirs->may_reuse_entry() && theirs->cluster == own.lock->cluster &&
                        theirs->options.timeout == own.lock->options.timeout;
  const bool has_time_to_renew = own.until.load() - Clock::now() >= next.lock_request().lease / 2;
  return is_alike && has_time_to_renew && own.lock.is_current();
}

/// The lease ends when ours would. It counts as unconfirmed, so that the background gives a call
/// that takes long its whole lease.
Handoff handoff_of_same_entry(const HeldEntry& own, const RoutedLock& theirs, const Cohort& cohort)
    MCL_REQUIRES(own.mutex) {
  Handoff handoff;
  handoff.server = &theirs.server();
  handoff.acquisition_id = own.acquisition_id;
  handoff.reused =
      std::make_shared<Granted>(Granted{.lock = theirs,
                                        .acquisition_id = own.acquisition_id,
                                        .record = own.record,
                                        .cas = own.cas,
                                        .home = own.home,
                                        .incarnation = own.cache_generation.incarnation,
                                        .fencing_epoch = own.fence.epoch,
                                        .started = own.until.load() - own.lease.load(),
                                        .lease = own.lease.load(),
                                        .confirmed = false,
                                        .cohort = {cohort.passes + 1, cohort.since}});
  return handoff;
}

/// Makes `lock_request` the holder instead of us, under a new acquisition id.
/// Replaces the record if it has only our entry, and appends a word otherwise.
Handoff write_handoff(const HeldEntry& own, const LockRequest& lock_request,
                      const std::string& acquisition_id, bool& stored) MCL_REQUIRES(own.mutex) {
  assert(own.record.holds(own.acquisition_id));
  Server& server = own.lock.server();
  const HoldStatistics hold = own.lock->stats.after_release(own.record.hold);
  Handoff handoff;
  handoff.server = &lock_request.lock.server();
  handoff.acquisition_id = acquisition_id;
  handoff.started = Clock::now();
  handoff.lease = lock_request.lease;
  Server::Write write{.key = &own.lock->key, .cas = own.cas, .stored = &stored};
  if (own.record.entries.size() == 1) {
    Record record = record_of(lock_request, acquisition_id);
    record.hold = hold;
    write.command = Server::Command::cas;
    write.record = &record;
    write.lifetime = lease_lifetime(acquisition_id, lock_request);
    handoff.with_expiry = true;
    handoff.snapshot = server.write_and_read(write);
    handoff.end = record.entries.front().end;
    if (handoff.snapshot.matches_sent_value) handoff.record = std::move(record);
  } else {
    Entry entry = entry_of(lock_request, acquisition_id);
    entry.end = end_filled_at_send;
    write.command = Server::Command::append;
    write.wait = entry.lease;
    append_handoff_op(write.log_ops, own.acquisition_id, entry);
    if (hold.typical.count() != 0) append_hold_stats_op(write.log_ops, hold);
    handoff.snapshot = server.write_and_read(write);
    handoff.end = handoff.snapshot.end;
  }
  if (!handoff.record) handoff.record = parse_record(handoff.snapshot.lock);
  return handoff;
}

}  // namespace

bool hand_over(HeldEntry& own, const RenewalPolicy& policy, const Cohort& cohort) {
  if (Scheduler::are_stopped()) return false;  // the waiting threads end with the process
  // After a restart, other holders would take the next thread's entry for a newcomer's.
  if (own.was_sent_again) return false;
  auto next = LocalQueue::claim(*own.lock);
  if (!next) return false;

  const LockRequest& lock_request = next->lock_request();
  if (policy.is_reusable() && may_reuse(own, *next, cohort)) {
    Handoff handoff = handoff_of_same_entry(own, lock_request.lock, cohort);
    // From here on, nothing that is left of our lease renews the entry or removes it.
    if (!own.is_needed.exchange(false)) return false;
    if (!next->deliver(std::move(handoff)))
      schedule_removal(own.lock, own.acquisition_id, WasStored::yes);
    return true;
  }

  for (int tries = 0; tries < max_tries && may_hand_over(own, *next, cohort); ++tries) {
    const bool was_alone = own.record.entries.size() == 1;
    // The new id is used only here. So if the request is not answered, it can be removed without
    // harm to what the waiter acquires itself meanwhile.
    const std::string acquisition_id = next_acquisition_id();
    bool stored = false;
    try {
      Handoff handoff = write_handoff(own, lock_request, acquisition_id, stored);
      const auto& found = handoff.record;
      if (found && found->holds(acquisition_id)) {
        // If no other process waits, the threads may again do without requests for a while.
        const bool begins_cohort = lock_request.lock->may_reuse_entry() && found->waiters() == 0;
        if (!begins_cohort) handoff.cohort = {cohort.passes + 1, cohort.since};

        // If the waiter has left the local queue meanwhile, the removal wakes the next one.
        if (!next->deliver(std::move(handoff)))
          schedule_removal(lock_request.lock, acquisition_id, WasStored::yes);
        return true;
      }
      if (!found || !found->holds(own.acquisition_id))
        return false;       // the lock is not ours any more
      own.record = *found;  // another client has joined the queue, or holds the lock too
      own.cas = handoff.snapshot.lock->cas;
      if (!was_alone) return false;    // the item is too large for another word
    } catch (const std::exception&) {  // also if there is no memory
      if (stored) schedule_removal(lock_request.lock, acquisition_id);
      throw;
    }
  }
  return false;
}

}  // namespace memcachedlock::detail
