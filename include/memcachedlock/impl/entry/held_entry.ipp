// How a holder's entry leaves its record (PROTOCOL.md, "Rules of releases").
//
// There are two ways. A holder that expects to be alone deletes the item, on condition that the
// item still has the CAS id that the holder has seen. If that fails, or if the holder expects a
// waiter, it appends the word `-ID`, which names its own entry.
//
// Either may arrive after the lease has ended and another client has acquired the key. That
// client's record has no entry with this ID, and has another CAS id. CAS ids do repeat after a
// restart, but Connection::is_cas_valid() keeps an id from reaching a restarted server. So a late
// release can't free another's lock.
//
// release() waits for the answer, and leaves the requests to remove_entry() (entry/removal.ipp).
// send_release() sends both ways at once, and does not wait. If all connections are in use, it
// sends only the deletion, and waits.
#include "held_entry.hpp"

#include <cassert>
#include <utility>
#include <vector>

#include "../base/event_buffer.hpp"
#include "../waiting/local_queue.hpp"
#include "cleanup_queue.hpp"
#include "lock_item.hpp"
#include "removal.hpp"

namespace memcachedlock::detail {

namespace {

/// Takes the entry's record from `snapshot`. Returns false if the entry is not in it.
bool refresh(HeldEntry& entry, const Snapshot& snapshot) MCL_REQUIRES(entry.mutex) {
  auto record = parse_record(snapshot.lock);
  if (!record || !record->includes(entry.acquisition_id)) return false;
  entry.record = *std::move(record);
  entry.cas = snapshot.lock->cas;
  return true;
}

/// The records are read first, because after the removal a missing record does not show whether the
/// lock was still held.
void remove_together(std::span<HeldEntry* const> entries,
                     std::span<std::optional<Release>> outcomes) {
  assert(!entries.empty() && outcomes.size() >= entries.size());
  Server& server = entries.front()->lock.server();
  std::vector<Server::Write> reads;
  reads.reserve(entries.size());
  for (const HeldEntry* entry : entries) reads.push_back({.key = &entry->lock->key});
  const std::vector<Snapshot> before = server.write_and_read_all(reads);

  std::vector<Server::Write> removals;
  std::vector<std::size_t> removed;  // the index in `entries` of each removal
  for (std::size_t at = 0; at < entries.size(); ++at) {
    HeldEntry& entry = *entries[at];
    entry.mutex.assert_held();
    if (entry.is_reclaiming.load() || !entry.cache_generation.is_proven_by(before[at])) continue;
    if (!refresh(entry, before[at])) {
      outcomes[at] = Release::lost;
    } else if (entry.is_alone()) {
      removals.push_back(
          {.key = &entry.lock->key, .command = Server::Command::remove, .cas = entry.cas});
      removed.push_back(at);
    }
  }
  if (removals.empty()) return;

  // An entry that is still there has got a waiter meanwhile, and is left to the caller.
  const std::vector<Snapshot> after = server.write_and_read_all(removals);
  for (std::size_t at = 0; at < removed.size(); ++at) {
    HeldEntry& entry = *entries[removed[at]];
    entry.mutex.assert_held();
    if (refresh(entry, after[at]) || !entry.cache_generation.is_proven_by(after[at])) continue;
    outcomes[removed[at]] = Release::released;
  }
}

}  // namespace

/// The fencing token is the server item's NUMBER and the record's CAS id. CAS ids begin again after
/// a restart, but NUMBER is higher then, so the pair rises (PROTOCOL.md, "Rules of fencing
/// tokens").
HeldEntry::HeldEntry(Granted&& granted)
    : fence(granted.agreed_token() ? granted.agreed_token()
                                   : FencingToken{granted.fencing_epoch, granted.cas.id}),
      lock(std::move(granted.lock)),
      acquisition_id(std::move(granted.acquisition_id)),
      home(std::move(granted.home)),
      began(granted.confirmed ? granted.started : since),
      // Newcomers to a majority keep to the guard, even if this replica was acquired without it.
      may_reclaim(lock->options.restart_guard != RestartGuard::off || lock->options.majority),
      lease(granted.lease),
      until(granted.end()),
      record(std::move(granted.record)),
      cas(granted.cas),
      unacked_writes(granted.unacked_writes),
      confirmed(granted.confirmed),
      cache_generation{granted.incarnation, home.metadata().id} {
  lock->stats.note_holder(lock->list_hash);
}

Release HeldEntry::release() {
  if (is_reclaiming.load()) schedule_removal(lock, acquisition_id);  // it may still arrive

  // If others have joined the record, its deletion would fail, and cost a round trip. So the word
  // is sent at once. After its lease, a holder that has seen no other entry tries the deletion all
  // the same, because the item may be another program's by now, which a word would spoil.
  const bool expects_others = has_waiter() && Clock::now() < until.load();

  // A `cas` with a reply needs a connection to itself, so it is avoided while all are in use.
  if (!expects_others && is_alone() && lock.server().is_busy()) {
    std::optional<Release> outcome;
    HeldEntry* const self = this;
    remove_together({&self, 1}, {&outcome, 1});
    if (outcome) return *outcome;
  }

  // If the server has kept its memory, an entry that is gone may count as removed by us. That does
  // not hold after a lapse, in which a waiter may have removed it.
  return remove_entry(lock.server(), lock->key, acquisition_id, record, cas,
                      expects_others ? RemoveBy::append : RemoveBy::deletion_first,
                      has_lapsed() ? CacheGeneration{} : cache_generation);
}

bool HeldEntry::send_release() {
  if (!may_send_release()) return false;

  // While all connections are in use, the removal shares a request whose answer is read anyway.
  // If the entry is gone, it counts as released, so this way does not detect a broken lock.
  Server& server = lock.server();
  if (server.is_busy()) {
    const Snapshot found =
        server.write_and_read({.key = &lock->key, .command = Server::Command::remove, .cas = cas});
    return !refresh(*this, found);
  }

  // The removal may be lost, and the key would then stay locked for its lease. So it is sent only
  // if a background thread can check it.
  if (!can_schedule_removal(server)) return false;
  if (!server.send_removal(lock->key, cas, acquisition_id)) return false;
  schedule_removal(lock, acquisition_id, WasStored::removal_sent);
  return true;
}

bool HeldEntry::may_send_release() {
  // The binary protocol answers a failed command, and that answer would stay unread.
  if (lock->cluster->options().protocol != Protocol::text) return false;
  const bool knows_record = !is_reclaiming.load() && is_alone() && cas.id != 0;
  if (!knows_record) return false;

  // Only the answer shows whether another client has taken the key during a lapse.
  if (has_lapsed()) return false;

  // Only the answer to a release shows which waiter must be notified.
  return !has_waiter() && can_detect_waiters() && !LocalQueue::has(*lock);
}

bool HeldEntry::is_alone() const {
  return record.entries.size() == 1 && record.includes(acquisition_id);
}

bool HeldEntry::is_short_hold() const {
  return Clock::now() - since < std::chrono::milliseconds(5);
}

bool HeldEntry::has_waiter() {
  expects_waiter =
      expects_waiter || lock.server().notifier().socket().take_waiter_notice(acquisition_id);
  return expects_waiter;
}

/// Returns whether has_waiter() can be relied on. If no waiter can notify us, only a short hold is
/// trusted. Clients that share the lock come and go without notifying us.
bool HeldEntry::can_detect_waiters() const {
  if (is_short_hold()) return true;
  if (lock->capacity != exclusive) return false;
  const Entry* const own = record.find(acquisition_id);
  return own != nullptr && own->notify_address != "-" &&
         lock.server().notifier().socket().is_open();
}

void HeldEntry::remove_now() noexcept {
  const MutexLock guard(mutex);
  if (!is_needed.load()) return;
  if (is_reclaiming.load()) return schedule_removal(lock, acquisition_id);
  try {
    remove_entry(lock.server(), lock->key, acquisition_id, record, cas);
  } catch (const std::exception&) {  // no answer, or no memory
    schedule_removal(lock, acquisition_id);
  }
}

void HeldEntry::remove_async() noexcept {
  if (!is_needed.exchange(false)) return;
  schedule_removal(lock, acquisition_id, is_reclaiming.load() ? WasStored::maybe : WasStored::yes);
}

void HeldEntry::note_hold() const {
  // Waiters see the lock held longer, by one request on either side.
  const auto hold = (Clock::now() - began) + (since - began);
  lock->stats.note_hold(std::chrono::duration_cast<std::chrono::microseconds>(hold));
}

void release_together(std::span<HeldEntry* const> entries,
                      std::span<std::optional<Release>> outcomes) {
  const LockedEntries locked(entries);
  remove_together(entries, outcomes);
}

// A grant that has not become a lease yet

FencingToken Granted::agreed_token() const {
  const Entry* const entry = record.find(acquisition_id);
  return entry != nullptr ? entry->fence : FencingToken{};
}

bool Granted::is_nearly_expired() const { return Clock::now() >= end() - loss_margin(lease); }

void Granted::remove_now() noexcept {
  const EventBuffer late;
  try {
    remove_entry(lock.server(), lock->key, acquisition_id, record, cas);
  } catch (const std::exception&) {  // no answer, or no memory
    schedule_removal(lock, acquisition_id);
  }
  LocalQueue::wake(*lock);
}

void Granted::remove_async() const noexcept {
  schedule_removal(lock, acquisition_id, WasStored::yes);
  LocalQueue::wake(*lock);
}

}  // namespace memcachedlock::detail
