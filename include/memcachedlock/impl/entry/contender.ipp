// How an acquire talks to memcached: it writes its entry, reads the record in the same round trip,
// and acts on what it has read (PROTOCOL.md, "Acquire").
//
// An uncontended key takes one round trip. try_acquire() sends an `add`, process_response() finds
// that our entry is the holder, and validate_and_complete_grant() returns it as Granted.
//
// If the key is held, process_response() summarizes the record as an AcquireState, performs the
// write that next_action() chooses (entry/action.hpp), and returns Contended. A thread's first
// attempt is usually not allowed to queue. Its second attempt appends our entry, either in
// send_first_request() or as Action::enqueue. A later attempt learns of the grant from a
// notification, in accept_grant_notice(), or by polling the record.
//
// Each attempt also removes the expired entries ahead of ours. An entry has expired when the
// server's clock has passed its expiry time, or when our own clock shows that a holder has not
// renewed its lease in time (PROTOCOL.md, "Expired entries").
#include "contender.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <atomic>
#include <cassert>
#include <exception>
#include <limits>
#include <utility>
#include <vector>

#include "../base/parallel.hpp"
#include "../platform/process.hpp"
#include "../server/markers.hpp"
#include "../server/metadata_store.hpp"
#include "../waiting/local_queue.hpp"
#include "../waiting/wait_warnings.hpp"
#include "cleanup_queue.hpp"
#include "entry_writer.hpp"
#include "lock_item.hpp"
#include "memcachedlock/error.hpp"
#include "mode_check.hpp"
#include "released_ids.hpp"
#include "removal.hpp"
#include "renewal_threads.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

// The maximum number of waiters in a record, which must stay short because every poll reads it. A
// client that finds the queue full polls without joining.
constexpr std::size_t max_queued_waiters = 200;

// If at least this much of its wait timeout remains, a waiter joins the queue even when the typical
// hold time suggests that the grant will come too late, because the holders may release sooner than
// usual.
constexpr milliseconds always_enqueue_wait_threshold{5};

// The maximum number of times that one call of try_acquire() refreshes our queue entry.
constexpr int max_wait_refreshes = 4;

/// Per-server state: the time until which this process assumes that the server is out of memory.
struct ServerOutOfMemoryState {
  std::atomic<Clock::time_point> until;
};

/// Whether to give up on creating the lock's item, which was still missing after `retries` retries.
/// Usually another client has just deleted the item, so a retry helps. After `max_tries` retries,
/// we conclude that the server is out of memory. That conclusion is remembered for one second,
/// during which fail-open locks give up after a single retry.
bool should_assume_out_of_memory(const RoutedLock& lock, int retries) {
  auto& out_of_memory_until = lock.server().state<ServerOutOfMemoryState>().until;
  if (retries < max_tries)
    return retries > 0 && lock->is_fail_open() && Clock::now() < out_of_memory_until.load();
  out_of_memory_until.store(Clock::now() + std::chrono::seconds(1));
  return true;
}

/// Whether a waiter should rewrite the record, because its log needs compaction or its item would
/// expire before a lease that is granted now.
bool needs_rewrite(const Record& record, const RoutedLock& lock) {
  const milliseconds needed_item_lifetime =
      min_item_ttl(*lock, lock->first_lease.length) + confirmation_grace;
  const bool expires_soon =
      record.expiry != 0 &&
      record.expiry < lock.server().clock().lease_end_time(needed_item_lifetime);
  return expires_soon || record.needs_compaction();
}

/// Records the length of the log, and whether there is room for another holder, as hints for this
/// process's next acquires of the key.
void update_key_stats(const Record& record, const RoutedLock& lock,
                      const std::string& acquisition_id) {
  const bool is_shared = lock->capacity != exclusive;
  // Extending the item's TTL needs a `cas`, which fails while other clients keep appending. So when
  // the item is about to expire, new acquires pause briefly to let that `cas` succeed.
  const bool expires_soon =
      is_shared && record.entries.size() > 1 && record.expiry != 0 &&
      record.expiry <= lock.server().clock().lease_end_time(lock->options.timeout);
  lock->stats.note_record_size(record);
  if (expires_soon) lock->stats.note_near_expiry();
  if (!is_shared) return;
  const std::size_t other_entry_count =
      record.entries.size() - (record.includes(acquisition_id) ? 1 : 0);
  const bool has_room = other_entry_count > 0 && record.entries.size() < max_record_entries &&
                        (record.has_room_for(lock->capacity) || record.holds(acquisition_id));
  lock->stats.note_whether_had_room(lock.item_hash(), has_room ? lock->capacity : 0);
}

/// Estimates whether an acquire that queues behind `waiters` others may be granted the lock before
/// `until`. If not, the acquire polls, because joining the queue and leaving it again would delay
/// others.
bool may_be_granted_in_time(const LockSpec& spec, Clock::time_point until, std::size_t waiters) {
  const auto remaining = until - Clock::now();
  return remaining >= always_enqueue_wait_threshold ||
         static_cast<std::int64_t>(waiters) * spec.stats.hold().typical < remaining;
}

/// Whether `holder` is a thread of this process that will wake us when it unlocks. It will not if
/// it uses a different server list and therefore a different local queue, if it has not confirmed
/// its grant, or if its entry is only a reservation. A holder that is not exclusive does not count
/// either, because holders in other processes may share the lock with it.
bool will_wake_local_waiters(const Entry& holder, const LockSpec& spec) {
  if (!belongs_to_this_process(holder.acquisition_id) ||
      !spec.stats.was_held_with_server_list(spec.server_list_hash))
    return false;
  return holder.confirmed && !holder.reserved && holder.capacity == exclusive;
}

Contention contention_of(const Record& record, const AcquireState& state,
                         Clock::duration round_trip, bool is_notifiable) {
  assert(!record.entries.empty());
  const Entry& holder = record.entries.front();
  return {.holder = fmt::format("{}:{}", holder.acquisition_id, holder.count),
          .hold = record.hold,
          .round_trip = round_trip,
          .queue_position = state.position,
          .head_of_full_queue = record.waiters() >= max_queued_waiters
                                    ? record.entries[record.holders()].acquisition_id
                                    : std::string(),
          .is_holder_local = state.is_held_by_local_thread,
          .can_be_notified = is_notifiable};
}

/// Returns the exception that is being handled. A library Error is recreated to name `key`, because
/// the request that failed was shared by several keys.
std::exception_ptr current_exception_for_key(const Key& key) noexcept try {
  try {
    throw;
  } catch (const Error& error) {
    SharedFailure::of(error).raise(key.text());
  }
} catch (...) {
  return std::current_exception();
}

}  // namespace

Contender::Contender(LockRequest&& lock_request, std::function<void()> wake, WaitMode wait_mode)
    : writer_(std::move(lock_request)),
      home_servers_(routed_lock()),
      queue_wait_(routed_lock(), std::move(wake)),
      expired_entries_(routed_lock()),
      restart_guard_(spec().options.restart_guard),
      may_delay_for_compaction_(wait_mode != WaitMode::no_wait) {}

// A single attempt to acquire the lock

Contender::Attempt Contender::try_acquire(QueueJoinPolicy queue_join_policy) {
  if (writer_.acquisition_id().empty()) writer_.new_acquisition_id();
  queue_join_policy_ = queue_join_policy;

  // Write nothing if the server is known to have restarted so recently that no lock may be granted.
  // A restart that we do not know about yet is detected later, from the response. Skip this check
  // after a failed prefetch, because prepare() could contact the failing server again.
  if (!has_prefetch_failed()) {
    const Admission admission = spec().cluster->coordination().prepare(
        routed_lock().server(), spec().key, spec().options.timeout, restart_guard_);
    if (!admission.is_admitted) {
      dequeue_async();
      return BlockedByGuard{admission.retry_at, admission.is_restart_pause};
    }
    writer_.set_checked_cache_generation(admission.cache_generation);

    // Lengthen the initial lease if the server has recently responded so slowly that a short lease
    // might expire before it can be renewed.
    if (!is_in_record_ && !prefetch_result_)
      writer_.set_lease(std::max(writer_.lease(), routed_lock().first_lease()));
  }

  try {
    // Skip the first request if prefetch() has already sent it, or if we were notified that we got
    // the lock.
    if (prefetch_result_) return process_response(take_prefetched_response());
    if (const auto grant = queue_wait_.take_grant()) return accept_grant_notice(*grant);

    if (const auto pause = take_compaction_delay()) return *pause;
    return process_response(send_first_request());
  } catch (const std::exception& error) {
    clean_up_after_error(error);
    throw;
  }
}

/// Chooses and sends the first request of an attempt to acquire the lock. Normally that is an
/// `add`, which creates the record and fails if it exists. If this process has recently seen other
/// holders or waiters on the key, the `add` would probably fail, so we save a round trip by
/// appending our entry instead.
Response Contender::send_first_request() {
  if (!may_write_new_entry()) return writer_.read();
  const KeyStats& stats = spec().stats;
  const auto begin_wait = [&] { return queue_wait_.begin(writer_.acquisition_id(), Clock::now()); };

  const bool expects_to_share_lock = spec().capacity != exclusive &&
                                     stats.had_room_for(routed_lock().item_hash(), spec().capacity);
  if (expects_to_share_lock) return writer_.enqueue_or_add(begin_wait());

  // Append without reading first only if the item was recently seen to be a lock record. Otherwise
  // the append could corrupt another application's item (PROTOCOL.md, "Rules of the record").
  const bool expects_to_wait_in_queue =
      may_queue() && stats.contended() &&
      stats.is_item_known_as_lock_record(routed_lock().item_hash());
  if (expects_to_wait_in_queue &&
      may_be_granted_in_time(spec(), queue_join_policy_.until, stats.waiters()))
    return writer_.enqueue(begin_wait());

  // `add` fails if there is a record, so two clients can't both find the key free.
  return last_read_result_ == LastReadResult::none ? writer_.add() : writer_.read();
}

bool Contender::may_write_new_entry() const noexcept {
  return !is_in_record_ && (last_read_result_ == LastReadResult::none ||
                            last_read_result_ == LastReadResult::contended);
}

/// Returns a delay if the lock's log has grown too long, at most once per acquire. Compacting the
/// log needs a `cas`, which would keep failing if new clients appended their entries without a
/// pause.
std::optional<Contender::CompactionDelay> Contender::take_compaction_delay() {
  if (!may_write_new_entry() || !may_delay_for_compaction_) return std::nullopt;
  may_delay_for_compaction_ = false;
  const auto pause = spec().stats.take_compaction_delay();
  if (pause.count() <= 0) return std::nullopt;
  return CompactionDelay{Clock::now() + pause};
}

/// Each iteration examines one response, and either returns a result or sends one more request.
Contender::Attempt Contender::process_response(Response response) {
  Server& server = routed_lock().server();
  int add_retries = 0;
  int refresh_count = 0;
  Action last_action = Action::nothing;
  for (int tries = 0; tries < max_acquire_or_release_tries; ++tries) {
    if (const auto blocked_by_guard = enforce_restart_guard(response)) return *blocked_by_guard;

    // There is no record. Either the holder deleted it between our write and our read, or the
    // server is out of memory and stores nothing.
    if (!response.snapshot.lock) {
      new_acquisition_id();
      if (should_assume_out_of_memory(routed_lock(), add_retries++))
        raise_out_of_memory(server, spec().key);
      response = writer_.add();
      continue;
    }

    // If our last request removed an entry, the waiters behind that entry may now hold the lock.
    Record record = parse_response(response);
    if (last_action == Action::remove_expired || last_action == Action::dequeue)
      server.notifier().notify_holders(record, response.snapshot, writer_.acquisition_id());
    last_action = Action::nothing;

    // Fast path: we hold the lock. Measure the lease from when our write was sent, because the
    // response may have arrived long after the server started the lease (PROTOCOL.md, "Rules of
    // leases").
    if (record.holds(writer_.acquisition_id())) {
      note_entry_is_holder(record);
      auto next_response = write_if_lease_not_valid(record, response.snapshot);
      if (!next_response) {
        return validate_and_complete_grant(response.snapshot, std::move(record),
                                           writer_.last_write().started, writer_.lease(),
                                           GrantConfirmation::done);
      }
      response = *std::move(next_response);
      continue;
    }

    if (withdraw_if_same_server(record, response.snapshot)) return SameServer{};

    // We don't hold the lock, usually because another client does.
    const AcquireState state = summarize_record(record, response);
    last_action = next_action(state);
    if (last_action == Action::refresh_wait && refresh_count++ == max_wait_refreshes)
      last_action = Action::nothing;
    if (last_action == Action::nothing)
      return report_contention(std::move(record), state, response);
    response = perform_action(last_action, record, response.snapshot.lock->cas);
  }
  throw ServerError(fmt::format("the lock \"{}\" at {} was modified concurrently during every "
                                "attempt: reduce the number of clients that wait for it",
                                spec().key.text(), server.name()),
                    spec().key.text(), server.name());
}

Record Contender::parse_response(Response& response) {
  const Snapshot& snapshot = response.snapshot;
  std::optional<Record> record = writer_.take_record(response);
  if (!record) {
    forget();
    spec().stats.forget_item_is_lock_record();
    raise_unreadable_item(spec().key, routed_lock().server(), snapshot.lock->value);
  }

  if (snapshot.lock->cas.id == 0) raise_no_cas(routed_lock().server(), spec().key);

  // A record that we have just written ourselves says nothing about other clients.
  if (!snapshot.matches_sent_value) {
    spec().stats.learn(record->hold);
    spec().stats.note_item_is_lock_record(routed_lock().item_hash());
  }
  update_key_stats(*record, routed_lock(), writer_.acquisition_id());
  return *std::move(record);
}

/// Cleans up after a failed attempt. A waiter that will retry keeps its place in the queue.
/// Otherwise, any entry that the failed request may have stored is removed in the background,
/// because an orphaned entry would block all other clients for a whole lease (PROTOCOL.md, "Rules
/// of releases").
void Contender::clean_up_after_error(const std::exception& error) {
  const bool keeps_queue_position = is_in_record_ && spec().retries(error);
  if (keeps_queue_position) {
    has_unanswered_request_ = true;
    return adopt_queue_entry(writer_.take_acquisition_id());
  }

  // A failed node behind a proxy has no circuit breaker, so one removal per call would swamp the
  // background thread that the other nodes share.
  if (!is_in_record_ && is_instance_of<NodeUnavailable>(error)) {
    note_released(writer_.acquisition_id());
  } else if (is_in_record_ || writer_.may_have_stored_entry()) {
    schedule_removal(routed_lock(), writer_.acquisition_id());
  }
  forget();
}

void Contender::new_acquisition_id() {
  writer_.new_acquisition_id();
  queue_wait_.end();
  is_in_record_ = false;
}

// When the record shows us as a holder

void Contender::note_entry_is_holder(const Record& record) {
  const bool is_unconfirmed_grant =
      is_in_record_ && !record.find(writer_.acquisition_id())->confirmed;
  is_in_record_ = true;
  if (is_unconfirmed_grant && queue_wait_.mark_grant_seen())
    routed_lock().server().notifier().note_grant(GrantKind::polled);
}

/// Checks that the record that we read back protects our entry for the whole lease (PROTOCOL.md,
/// "Rules of leases"). If a check fails, sends a write that fixes the problem and returns its
/// response. An uncontended acquire needs no such write, unless several processes share its owner
/// name.
std::optional<Response> Contender::write_if_lease_not_valid(const Record& record,
                                                            const Snapshot& snapshot) {
  assert(record.holds(writer_.acquisition_id()));
  const Entry& our_entry = *record.find(writer_.acquisition_id());
  const EntryWriter::LastWrite& last_write = writer_.last_write();
  const milliseconds lease = writer_.lease();
  const bool item_outlives_lease =
      record.item_outlives_entry(our_entry, last_write.did_set_item_ttl);
  const bool was_last_write_applied =
      our_entry.count >= last_write.count && (last_write.is_bounded || !our_entry.is_bounded());
  const bool was_unbounded_in_last_read = was_unbounded_in_last_read_;
  was_unbounded_in_last_read_ = was_last_write_applied && !last_write.is_bounded;

  // Our last write did not take effect, so write again. Normally we rewrite the record, which also
  // extends the item's TTL. But if our last rewrite lost a race and the item already outlives our
  // lease, we append a renewal, which a concurrent write cannot make fail.
  if (!was_last_write_applied) {
    const bool lost_cas_race =
        last_write.did_set_item_ttl && record.expiry != 0 && item_outlives_lease;
    return lost_cas_race ? writer_.extend(our_entry, lease) : rewrite_with_lease(record, snapshot);
  }

  // Renew the entry if we have not yet confirmed that we got the lock, or if its stored expiry
  // time is earlier than the one that we wrote.
  if (!our_entry.confirmed || our_entry.end < last_write.end)
    return writer_.extend(our_entry, lease);

  // Waiters time our lease from when they see our entry's COUNT change, whereas we time it from our
  // latest write. An earlier, unacknowledged write may have caused that change, in which case the
  // waiters' timers would expire before ours. To prevent that, extend() marks our entry as not
  // bounded, so that waiters use its END instead. Repeat it until two consecutive responses show
  // the entry as not bounded (PROTOCOL.md, "Rules of watched leases").
  if (writer_.unacked_writes() > 0 && !was_unbounded_in_last_read)
    return writer_.extend(our_entry, lease);

  // Either the item would expire during our lease, or the lease duration stored in our entry is too
  // short, so that waiters would remove the entry early. Both can be fixed only by rewriting the
  // record.
  if (!item_outlives_lease || !our_entry.allows_lease_of(lease))
    return rewrite_with_lease(record, snapshot);

  if (lock_request().owner.is_named()) return finish_named_owner_acquire(record, snapshot);
  return std::nullopt;
}

Response Contender::rewrite_with_lease(Record record, const Snapshot& snapshot) {
  Entry& our_entry = *record.find(writer_.acquisition_id());
  ++our_entry.count;
  our_entry.confirmed = true;
  our_entry.lease = std::max(our_entry.lease, writer_.lease());
  our_entry.has_bounded_flag = writer_.unacked_writes() == 0;
  return writer_.replace(std::move(record), snapshot.lock->cas);
}

Contender::Attempt Contender::validate_and_complete_grant(const Snapshot& snapshot, Record record,
                                                          Clock::time_point lease_start,
                                                          milliseconds lease,
                                                          GrantConfirmation confirmation) {
  assert(snapshot.lock && record.includes(writer_.acquisition_id()));
  const bool confirmed = confirmation == GrantConfirmation::done;
  queue_wait_.end();

  // To be fair to other processes, a cohort of our threads may hand the lock over only for a
  // limited time after `cohort_.since`. That period normally begins with the lease. It begins now
  // if the grant is unconfirmed or if hand-overs need no request (may_reuse_entry()), so that the
  // time before the grant reached us does not count against it.
  const bool starts_cohort_at_send_time = confirmed && !spec().may_reuse_entry();
  if (cohort_.hand_over_count == 0)
    cohort_.since = starts_cohort_at_send_time ? lease_start : Clock::now();

  // The server metadata was read together with the record. It shows whether all clients use our
  // server list, and whether the server was restarted or flushed (PROTOCOL.md, "Rules of the server
  // list").
  const Admission admission = routed_lock().admit(snapshot, restart_guard_);

  // If the server has restarted since the record was read, our entry is gone. Otherwise, store the
  // `^granted` marker, which tells holders from before a restart that it is too late to reclaim
  // their locks. write_granted_marker() returns false if the server has restarted in the meantime.
  bool was_lost_in_restart = admission.cache_generation.incarnation != snapshot.incarnation;
  if (!was_lost_in_restart && admission.is_admitted)
    was_lost_in_restart =
        !write_granted_marker(routed_lock().server(), spec().key.text(), admission);

  // From here on, `granted` owns the entry and is responsible for removing it.
  const Placement placement = home_servers_.placement(admission.metadata.get());
  const std::uint64_t fencing_epoch = home_servers_.fencing_epoch(admission);
  Granted granted{.lock = routed_lock(),
                  .acquisition_id = writer_.take_acquisition_id(),
                  .record = std::move(record),
                  .cas = snapshot.lock->cas,
                  .home = HomeServer(routed_lock().server(), admission.metadata),
                  .incarnation = admission.cache_generation.incarnation,
                  .fencing_epoch = fencing_epoch,
                  .started = lease_start,
                  .lease = lease,
                  .confirmed = confirmed,
                  .cohort = cohort_,
                  .needs_no_other_server = placement.is_only_this_server(),
                  .unacked_writes = writer_.unacked_writes()};
  forget();

  // Release the lock again if the server has just restarted, if the restart guard still blocks
  // acquires, or if the response came so late that the caller would lose the lease immediately.
  if (was_lost_in_restart || !admission.is_admitted || granted.is_nearly_expired()) {
    granted.remove_now();
    if (!admission.is_admitted)
      return BlockedByGuard{admission.retry_at, admission.is_restart_pause};
    return Contended{};
  }

  // Fast path: no server list change is in progress, so the key needs no other server.
  if (granted.needs_no_other_server && !home_servers_.first()) return granted;
  return check_if_other_server_needed(std::move(granted), admission, placement);
}

// When another client holds the lock

AcquireState Contender::summarize_record(const Record& record, const Response& response) {
  AcquireState state;
  state.position = record.queue_position(writer_.acquisition_id());
  if (state.position) {
    state.is_newly_queued = !queue_wait_.has_polled();
    note_entry_is_queued(record, response, state);
  } else {
    // Our entry is not in the record, but it may have been granted the lock and removed without our
    // noticing. Switch to a new id, so that a late notification of that grant cannot be mistaken
    // for a grant to our next entry (PROTOCOL.md, "Rules of the queue").
    new_acquisition_id();
  }

  // Expired entries are about to be removed, so they must not cause a mode conflict or count toward
  // the length of the queue.
  const bool defers_to_earlier_waiters =
      state.position || last_read_result_ == LastReadResult::full;
  expired_entries_.find(record, writer_.acquisition_id(), defers_to_earlier_waiters);
  state.has_expired_entries = expired_entries_.has_entries_to_remove();
  if (!state.has_expired_entries && !expired_entries_.has_seen_expired_entries())
    throw_if_modes_conflict(record);
  state.is_free = record.entries.empty();
  if (state.has_expired_entries || state.is_free) return state;

  state.can_join_holders = can_join_current_holders(record);
  // If our last append left the CAS id unchanged, memcached rejected it because the item is full.
  state.append_can_succeed = cas_id_before_enqueue_ != response.snapshot.lock->cas.id;
  const bool will_share_with_holders =
      !state.position && state.can_join_holders && state.append_can_succeed;
  if (!will_share_with_holders) fill_in_queue_state(record, state);
  return state;
}

void Contender::note_entry_is_queued(const Record& record, const Response& response,
                                     const AcquireState& state) {
  is_in_record_ = true;
  queue_wait_.note_poll(record, *record.find(writer_.acquisition_id()), response,
                        writer_.last_write());

  // If we are the first waiter, send the holder a datagram to say so. When the holder unlocks, it
  // then skips its usual attempt to delete the item, which would fail, and notifies us promptly.
  Server& server = routed_lock().server();
  const bool joined_as_first_waiter = state.is_newly_queued && state.position == 0U;
  if (joined_as_first_waiter && server.notifier().is_on())
    server.notifier().socket().notify_holder_of_waiter(record.entries.front());
}

void Contender::throw_if_modes_conflict(const Record& record) {
  if (is_mode_compatible(record, lock_request())) return;
  if (is_in_record_) remove_queue_entry({routed_lock(), writer_.take_acquisition_id()});
  forget();
  raise_mode_conflict(record, lock_request());
}

bool Contender::can_join_current_holders(const Record& record) const {
  const OwnerId& owner = lock_request().owner;
  if (owner.is_named() && record.is_held_by(owner.word(), spec().capacity)) return true;
  return record.entries.size() < max_record_entries && record.has_room_for(spec().capacity);
}

void Contender::fill_in_queue_state(const Record& record, AcquireState& state) {
  const bool is_record_full = !state.position && record.entries.size() >= max_record_entries;
  state.is_full = is_record_full || state.position.value_or(record.waiters()) >= max_queued_waiters;
  state.is_held_by_local_thread = queue_join_policy_.is_in_local_queue &&
                                  will_wake_local_waiters(record.entries.front(), spec());
  state.may_queue = may_queue();
  state.may_be_granted_before_timeout =
      state.may_queue && may_be_granted_in_time(spec(), queue_join_policy_.until, record.waiters());

  // Other clients presume a waiter dead, and remove it, if it does not write to its entry within
  // `max_refresh_interval`. So refresh our entry after half of that time.
  if (state.position) {
    const milliseconds max_refresh_interval =
        std::min(queue_wait_.entry_lifetime(), expired_entries_.max_time_without_write());
    state.must_refresh_wait =
        needs_rewrite(record, routed_lock()) ||
        Clock::now() >= writer_.last_write().started + max_refresh_interval / 2;
  }

  if (state.is_full) {
    last_read_result_ = LastReadResult::full;
    return;
  }
  spec().stats.note_contention(record.waiters());
  last_read_result_ = state.is_held_by_local_thread ? LastReadResult::held_by_local_thread
                                                    : LastReadResult::contended;
}

Response Contender::perform_action(Action action, const Record& record, Cas cas) {
  switch (action) {
    case Action::enqueue: {
      Response response =
          writer_.enqueue(queue_wait_.begin(writer_.acquisition_id(), Clock::now()));
      // If the request was resent, the append may never have arrived, so an unchanged CAS id would
      // not prove that the item is full.
      cas_id_before_enqueue_ = response.snapshot.is_write_in_doubt ? 0 : cas.id;
      return response;
    }
    case Action::refresh_wait:
      if (needs_rewrite(record, routed_lock())) return writer_.replace(record, cas);
      return writer_.extend(*record.find(writer_.acquisition_id()),
                            queue_wait_.extend_entry_lifetime());
    case Action::remove_expired:
      expired_entries_.warn_if_holder_expired(record);
      if (auto pruned_record = expired_entries_.pruned_record_if_rewriting(record, cas.id))
        return writer_.replace(*std::move(pruned_record), cas);
      return writer_.append(expired_entries_.removal_log_ops());
    case Action::replace_empty_record:
      return writer_.replace(record_of(lock_request(), writer_.acquisition_id()), cas);
    case Action::dequeue:
      return leave_queue();
    case Action::nothing:
      break;
  }
  return writer_.read();
}

Response Contender::leave_queue() {
  std::string log_op;
  append_leave_op(log_op, writer_.acquisition_id());
  is_in_record_ = false;  // so that clean_up_after_error() does not keep the entry after an error
  Response response = writer_.append(std::move(log_op));
  new_acquisition_id();
  return response;
}

Contender::Contended Contender::report_contention(Record record, const AcquireState& state,
                                                  const Response& response) {
  if (may_queue()) warn_of_slow_holder(routed_lock(), record.entries.front());

  const bool is_notifiable = state.position && queue_wait_.is_notifiable();
  Contended result{contention_of(record, state, Clock::now() - response.sent_at, is_notifiable)};
  result.contention.latest_poll_time = expired_entries_.latest_poll_time();
  last_contended_record_.emplace(std::move(record), response.snapshot.lock->cas);
  return result;
}

/// Handles a notification that we were granted the lock. The waiter normally confirms the grant
/// with a request, which starts its full lease.
///
/// With a fail-open lock, the waiter may instead use the lock immediately, while a background
/// thread sends the confirmation. Other clients give a new holder one lease duration, up to 2 s
/// (`confirmation_grace`), to confirm before they remove it. An unconfirmed lease therefore lasts
/// at most that long. We measure the lease from our last poll, which certainly preceded the grant
/// (PROTOCOL.md, "Rules of notifications").
Contender::Attempt Contender::accept_grant_notice(const GrantNotice& grant) {
  auto record = Record::parse(grant.record);
  const Entry* const our_entry = record ? record->find(writer_.acquisition_id()) : nullptr;
  if (our_entry == nullptr) return process_response(writer_.read());

  is_in_record_ = true;
  (void)queue_wait_.mark_grant_seen();
  spec().stats.learn(record->hold);
  routed_lock().server().notifier().note_grant(GrantKind::notified, grant.by_datagram);

  const auto lease = queue_wait_.lease_from_notification(grant, *our_entry, writer_.lease());
  if (!lease || must_confirm_before_use())
    return process_response(writer_.extend(*our_entry, writer_.lease()));

  // The notification contains only our entry. If the record has other entries, add a placeholder
  // for them, so that the release does not treat us as the only entry and delete the item. The
  // placeholder never reaches the server, because lease_from_notification() has made the CAS id
  // unusable for a rewrite.
  if (!grant.is_only_entry) {
    record->entries.push_back(entry_of(lock_request(), "others"));
    record->entries.back().capacity = exclusive;
  }
  return validate_and_complete_grant(lease->snapshot, *std::move(record), lease->started,
                                     lease->length, GrantConfirmation::pending);
}

bool Contender::must_confirm_before_use() const {
  // A fail-closed or renewing holder relies on its full lease, so it cannot leave the
  // confirmation to a background thread. If the process stalled before that thread ran, another
  // client could take the lock within 2 s.
  if (!spec().is_fail_open() || spec().options.renew) return true;
  // A failed refresh of our queue entry may still be in flight. If it arrives before our
  // confirmation, it can move the entry's END to an earlier time, whereas afterward it can only
  // postpone END.
  if (has_unanswered_request_) return true;
  // During a server list change, and for a named owner, the notification does not carry enough
  // information to determine the fencing token.
  const bool is_list_changing =
      home_servers_.first() || home_servers_.needs_other_server(*queue_wait_.metadata());
  if (is_list_changing || lock_request().owner.is_named()) return true;
  return !can_renew(routed_lock());
}

Contender::Attempt Contender::accept_hand_over(Handoff handoff) {
  handoff.snapshot.matches_sent_value = false;  // our `writer_` did not send this record
  dequeue_async();

  // The previous holder passed on its own entry and lease, so no request is needed. The lease must
  // be checked again, because this thread may have stalled since the hand-over.
  if (handoff.reused_grant) {
    if (!handoff.reused_grant->is_nearly_expired()) return std::move(*handoff.reused_grant);
    handoff.reused_grant->remove_now();
    return Contended{};
  }

  // Nothing may throw before `writer_` knows the entry's acquisition id, because the error handling
  // needs that id to remove the entry from memcached.
  writer_.take_over(std::move(handoff.acquisition_id),
                    {.started = handoff.started,
                     .end = handoff.end,
                     .did_set_item_ttl = handoff.did_set_item_ttl});
  writer_.set_lease(handoff.lease);
  writer_.set_checked_cache_generation(CacheGeneration::of(handoff.snapshot));
  is_in_record_ = true;
  cohort_ = handoff.cohort;

  try {
    return process_response(
        {std::move(handoff.snapshot), handoff.started, std::move(handoff.record)});
  } catch (const std::exception& error) {
    clean_up_after_error(error);
    throw;
  }
}

// Giving up an acquire and leaving the queue

Contender::~Contender() {
  if (prefetch_result_) dequeue_async();
  if (is_in_record_) remove_queue_entry({routed_lock(), writer_.take_acquisition_id()});
}

void Contender::forget() noexcept {
  prefetch_result_.reset();
  last_contended_record_.reset();
  queue_wait_.end();
  writer_.retire_acquisition_id();
  is_in_record_ = false;
}

void Contender::dequeue_async() noexcept {
  const bool has_prefetch_succeeded = prefetch_result_ && !prefetch_result_->error;
  bool may_entry_be_stored = is_in_record_ || writer_.may_have_stored_entry();

  // If the prefetched record differs from the one that we sent, our `add` has probably failed.
  // Schedule a removal only if the record does contain our entry.
  if (has_prefetch_succeeded && !prefetch_result_->response.snapshot.matches_sent_value) {
    try {
      const auto record = parse_record(prefetch_result_->response.snapshot.lock);
      may_entry_be_stored = record && record->includes(writer_.acquisition_id());
    } catch (const std::exception&) {  // out of memory; removing an absent entry is harmless
    }
  }

  if (may_entry_be_stored) {
    schedule_removal(routed_lock(), writer_.acquisition_id(),
                     is_in_record_ || has_prefetch_succeeded ? WasStored::yes : WasStored::maybe);
  }
  forget();
}

void Contender::shorten_unconfirmed_grants() noexcept {
  if (!last_contended_record_) return;
  try {
    auto [record, cas] = *std::exchange(last_contended_record_, std::nullopt);
    shorten_unconfirmed_holders(routed_lock().server(), spec().key, std::move(record), cas);
  } catch (const std::exception&) {
    // The server is failing, so leave the queue in the background instead of blocking on another
    // request.
    dequeue_async();
  }
}

std::optional<QueueEntry> Contender::detach_queue_entry() noexcept {
  // Do not pass on an entry with unacknowledged writes. The next thread would not know that they
  // may still arrive and change the entry's COUNT.
  if (!is_in_record_ || writer_.unacked_writes() > 0) return std::nullopt;
  QueueEntry queue_entry{routed_lock(), writer_.take_acquisition_id()};
  forget();
  return queue_entry;
}

void Contender::adopt_queue_entry(std::string acquisition_id) {
  forget();
  // A lease is measured from the last write to the entry, but we do not know when the entry's
  // previous thread sent that write. So pretend that we wrote an impossibly late expiry time. When
  // we get the lock, write_if_lease_not_valid() finds that the stored time is earlier, and renews
  // the entry.
  writer_.take_over(std::move(acquisition_id), {.end = std::numeric_limits<std::int64_t>::max()});
  is_in_record_ = true;
  (void)queue_wait_.begin(writer_.acquisition_id());
}

// After a restart of memcached (PROTOCOL.md, "Rules of restarts")

/// After a restart or flush, earlier holders reclaim their locks by writing their entries again. A
/// holder that finds our entry in the record concludes that it has lost the lock. We can learn of a
/// flush only after our entry has been written, so we remove the entry at once, even before we ask
/// the restart guard whether the server may grant locks.
///
/// Throws the out-of-memory error if the server metadata is new in each of `max_tries` responses,
/// because that means that the server cannot keep any item.
std::optional<Contender::BlockedByGuard> Contender::enforce_restart_guard(Response& response) {
  for (int tries = 0; tries < max_tries; ++tries) {
    // If the record disappeared while we were queued, read the metadata to check for a flush.
    const bool has_record_disappeared = is_in_record_ && !response.snapshot.lock;
    if (has_record_disappeared && !response.snapshot.was_metadata_requested)
      response = writer_.read_with_metadata();

    // Fast path: the server has not been restarted or flushed since this acquire last checked.
    const Snapshot& snapshot = response.snapshot;
    const bool may_be_new_cache_generation = needs_restart_guard_check(snapshot);
    if (!may_be_new_cache_generation &&
        snapshot.incarnation == writer_.checked_cache_generation().incarnation)
      return std::nullopt;

    if (may_be_new_cache_generation) withdraw_entry(response);
    const Admission admission = routed_lock().admit(snapshot, restart_guard_);
    if (!admission.is_admitted) {
      if (!snapshot.lock) forget();
      dequeue_async();  // our entry may have survived, if memcached kept its data
      return BlockedByGuard{admission.retry_at, admission.is_restart_pause};
    }

    writer_.set_checked_cache_generation(admission.cache_generation);
    if (!may_be_new_cache_generation) return std::nullopt;
    response = writer_.read_with_metadata();
  }
  raise_out_of_memory(routed_lock().server(), spec().key);
}

bool Contender::needs_restart_guard_check(const Snapshot& snapshot) const {
  return restart_guard_ != RestartGuard::off && snapshot.was_metadata_requested &&
         !writer_.checked_cache_generation().has_same_metadata_id(snapshot);
}

void Contender::withdraw_entry(Response& response) {
  is_in_record_ = false;  // so that clean_up_after_error() does not keep the entry after an error
  if (const std::optional<Item>& item = response.snapshot.lock) {
    if (Record record = parse_response(response); record.includes(writer_.acquisition_id()))
      remove_entry(routed_lock().server(), spec().key, writer_.acquisition_id(), record, item->cas);
  }
  new_acquisition_id();
}

// During a server list change (PROTOCOL.md, "Rules of server list changes")

bool Contender::withdraw_if_same_server(const Record& record, const Snapshot& snapshot) {
  // Process changed server metadata here, so that the client learns of a server list change even
  // while it waits. Otherwise the metadata would be examined only once the lock is granted.
  Server& server = routed_lock().server();
  const bool has_metadata_changed =
      snapshot.was_metadata_requested && !spec().cluster->coordination().is_metadata_current(
                                             server, snapshot.metadata, snapshot.incarnation, {});
  if (has_metadata_changed) (void)routed_lock().admit(snapshot, RestartGuard::off);
  if (!home_servers_.is_same_as_first_server(snapshot.metadata)) return false;

  if (!record.includes(writer_.acquisition_id())) forget();
  dequeue_async();
  return true;
}

/// Decides whether a lock that was granted here must also be acquired at another server. During a
/// server list change, a key is locked at both its old and its new server, so that clients exclude
/// each other whichever list they use.
Contender::Attempt Contender::check_if_other_server_needed(Granted&& granted,
                                                           const Admission& admission,
                                                           const Placement& placement) {
  // The key is already held at another server, and this is the second of its two servers.
  if (const auto& first = home_servers_.first()) {
    const bool is_same_server = first->metadata_id() == admission.metadata->id;
    if (!is_same_server && !home_servers_.is_server_pair_outdated({admission.metadata, {}}))
      return std::move(granted);
    granted.remove_now();
    if (is_same_server) return SameServer{};
    return NeedsOtherServerFirst{};
  }

  // Lock the key at its old server first and at its new server second, because the second server
  // issues the fencing token, which must come from the new one. If we started at the wrong server,
  // release the lock and start again. Mutual exclusion does not depend on this order.
  const bool server_has_older_list =
      !placement.includes_this_server &&
      spec().cluster->is_old_list_of_last_change(admission.metadata->list, routed_lock().server(),
                                                 routed_lock().membership());
  const bool must_lock_other_server_first = placement.includes_this_server ||
                                            placement.server_in_next_list != nullptr ||
                                            server_has_older_list;
  if (placement.server_in_current_list != nullptr && must_lock_other_server_first) {
    granted.remove_now();
    return NeedsOtherServerFirst{placement.server_in_current_list};
  }

  if (placement.includes_this_server)
    return NeedsSecondServer{.first = std::move(granted),
                             .other = placement.server_in_next_list,
                             .floor = admission.metadata->floor};
  return NeedsSecondServer{.first = std::move(granted),
                           .other = placement.server_in_current_list,
                           .is_first_server_obsolete = true};
}

// Named owners, which several processes share (OwnerId::named())

std::optional<Response> Contender::finish_named_owner_acquire(const Record& record,
                                                              const Snapshot& snapshot) {
  const Entry& our_entry = *record.find(writer_.acquisition_id());
  // A fencing token needs the epoch of a cache generation.
  if (!our_entry.fence && CacheGeneration::of(snapshot).is_known())
    return propose_fencing_token(snapshot);

  // A reservation keeps the lock for an owner that is not using it. The owner holds the lock again
  // now, so remove its reservations.
  std::string log_ops;
  for (const Entry& holder : std::span(record.entries).first(record.holders())) {
    const bool has_same_owner =
        holder.owner() == our_entry.owner() && holder.capacity == our_entry.capacity;
    if (holder.reserved && has_same_owner)
      append_removal_op(log_ops, holder.acquisition_id, holder.count);
  }
  if (log_ops.empty()) return std::nullopt;
  return writer_.append(std::move(log_ops));
}

/// Proposes a fencing token for a named owner. All processes that share the owner use the first
/// token that any of them writes (PROTOCOL.md, "Rules of fencing tokens").
std::optional<Response> Contender::propose_fencing_token(const Snapshot& snapshot) {
  if (!snapshot.was_metadata_requested) return writer_.read_with_metadata();
  const Admission admission = routed_lock().admit(snapshot, RestartGuard::off);
  if (admission.cache_generation.incarnation != snapshot.incarnation) {
    throw Unavailable(fmt::format("{} was restarted while a command was in flight; try again",
                                  routed_lock().server().name()),
                      spec().key.text(), routed_lock().server().name());
  }

  // If the lock must be held at another server too, the fencing token comes from there.
  const auto& versioned_metadata = snapshot.metadata;
  if (versioned_metadata && (home_servers_.needs_other_server(*versioned_metadata) ||
                             home_servers_.is_server_pair_outdated(*versioned_metadata)))
    return std::nullopt;

  std::string log_op;
  append_fence_op(log_op, writer_.acquisition_id(),
                  home_servers_.inherited_token_or(
                      {home_servers_.fencing_epoch(admission), snapshot.lock->cas.id}));
  return writer_.append(std::move(log_op));
}

// Prefetching, which lets the keys of a LockSet share their first round trip

bool Contender::prefetch(Server& server, std::span<Contender* const> contenders) noexcept {
  bool did_all_requests_succeed = true;
  for_each_chunk(contenders, Server::max_locks_per_request, [&](std::span<Contender* const> chunk) {
    try {
      if (!server.node_failures().is_any_recent()) prefetch_in_one_request(server, chunk);
    } catch (const NodeUnavailable&) {
      // The error does not say which keys are affected, so each contender starts over by itself.
      for (Contender* contender : chunk) contender->dequeue_async();
    } catch (...) {
      did_all_requests_succeed = false;
      for (Contender* contender : chunk)
        contender->prefetch_result_ =
            PrefetchResult{{}, current_exception_for_key(contender->spec().key)};
    }
  });
  return did_all_requests_succeed;
}

void Contender::prefetch_in_one_request(Server& server, std::span<Contender* const> contenders) {
  std::vector<Contender*> senders;
  std::vector<Server::Write> requests;
  for (Contender* contender : contenders) {
    const LockSpec& spec = contender->spec();
    const Admission admission = spec.cluster->coordination().prepare(
        server, spec.key, spec.options.timeout, contender->restart_guard_);
    if (!admission.is_admitted || contender->is_in_record_) continue;

    contender->writer_.set_checked_cache_generation(admission.cache_generation);
    contender->writer_.set_lease(contender->routed_lock().first_lease());
    if (contender->writer_.acquisition_id().empty()) contender->writer_.new_acquisition_id();
    requests.push_back(contender->writer_.prepare_add());
    senders.push_back(contender);
  }
  send_first_requests(server, senders, requests);
  replace_released_entries(server, senders);

  // If the server was restarted or flushed, remove all of our new entries now, because they would
  // stop earlier holders from reclaiming their locks. If each key's try_acquire() removed its own
  // entry, the remaining entries would stay in place while the first of those calls recreates the
  // server metadata.
  std::erase_if(senders, [](const Contender* contender) {
    return !contender->needs_restart_guard_check(contender->prefetch_result_->response.snapshot);
  });
  release_prefetched(server, senders);
}

Response Contender::take_prefetched_response() {
  PrefetchResult prefetch_result = *std::exchange(prefetch_result_, std::nullopt);
  if (prefetch_result.error) std::rethrow_exception(prefetch_result.error);
  return std::move(prefetch_result.response);
}

/// After the server was unresponsive, keys may still appear to be held by entries that this process
/// has released but not yet removed in the background. Overwriting them all in one batch saves the
/// two round trips per key that removing and then acquiring would take.
void Contender::replace_released_entries(Server& server, std::span<Contender* const> contenders) {
  std::vector<Contender*> senders;
  std::vector<Server::Write> requests;
  for (Contender* contender : contenders) {
    const Snapshot& snapshot = contender->prefetch_result_->response.snapshot;
    const auto record = snapshot.matches_sent_value ? std::nullopt : parse_record(snapshot.lock);
    const bool has_one_entry = record && record->entries.size() == 1;
    if (!has_one_entry || !was_released(record->entries.front().acquisition_id)) continue;

    Server::Write& request = requests.emplace_back(contender->writer_.prepare_add());
    request.command = Server::Command::cas;
    request.cas = snapshot.lock->cas;
    senders.push_back(contender);
  }
  send_first_requests(server, senders, requests);
}

void Contender::send_first_requests(Server& server, std::span<Contender* const> senders,
                                    std::span<const Server::Write> requests) {
  if (requests.empty()) return;
  const auto sent_at = Clock::now();
  std::vector<Snapshot> snapshots = server.write_and_read_all(requests);
  for (std::size_t i = 0; i < senders.size(); ++i) {
    senders[i]->prefetch_result_ = PrefetchResult{
        senders[i]->writer_.process_add_response(std::move(snapshots[i]), sent_at), nullptr};
  }
}

void Contender::release_prefetched(Server& server,
                                   std::span<Contender* const> contenders) noexcept {
  try {
    std::vector<Contender*> sole_holders;
    std::vector<Server::Write> requests;
    for (Contender* contender : contenders) {
      if (!contender->prefetch_result_ ||
          !contender->prefetch_result_->response.snapshot.matches_sent_value)
        continue;
      sole_holders.push_back(contender);
      requests.push_back({.key = &contender->spec().key,
                          .command = Server::Command::remove,
                          .cas = contender->prefetch_result_->response.snapshot.lock->cas});
    }
    std::vector<Snapshot> snapshots;
    if (!requests.empty()) snapshots = server.write_and_read_all(requests);
    for (std::size_t i = 0; i < sole_holders.size(); ++i) {
      const auto record = parse_record(snapshots[i].lock);
      if (record && record->includes(sole_holders[i]->writer_.acquisition_id())) continue;
      sole_holders[i]->forget();
      LocalQueue::wake(sole_holders[i]->spec());
    }
  } catch (const std::exception&) {  // dequeue_async() below removes the remaining entries
  }
  for (Contender* contender : contenders) contender->dequeue_async();
}

void remove_queue_entry(const QueueEntry& queue_entry) noexcept {
  Server& server = queue_entry.lock.server();
  const Key& key = queue_entry.lock->key;
  try {
    remove_entry(server, key, queue_entry.acquisition_id, server.read_lock(key));
  } catch (const std::exception&) {  // includes std::bad_alloc
    schedule_removal(queue_entry.lock, queue_entry.acquisition_id);
  }
}

std::optional<Granted> try_lock_at_other_home_server(RoutedLock lock, std::string label,
                                                     HomeServer first, InheritedToken fence,
                                                     milliseconds lease) {
  OwnerId owner = lock->options.owner;
  Contender second_contender(
      {std::move(lock), std::move(owner), std::move(label), lease}, [] {}, WaitMode::no_wait);
  second_contender.home_servers().set_first_server(std::move(first), 0, fence);
  second_contender.skip_restart_guard();
  auto result = second_contender.try_acquire({.until = Contender::do_not_queue});
  auto* const granted = std::get_if<Granted>(&result);
  return granted != nullptr ? std::optional(std::move(*granted)) : std::nullopt;
}

}  // namespace memcachedlock::detail
