// How an acquire talks to memcached: it writes its entry, reads the record in the same round trip,
// and acts on what it has read (PROTOCOL.md, "Acquire").
//
// An uncontended key takes one round trip. try_acquire() sends an `add`, handle_result() finds that
// our entry is the holder, and check_grant() returns it as Granted.
//
// If the key is held, handle_result() summarizes the record as an AcquireState, performs the write
// that next_action() chooses (entry/action.hpp), and returns Contended. A thread's first attempt is
// usually not allowed to queue. Its second attempt appends our entry, either in first_request() or
// as that write. A later attempt learns of the grant from a notification, in accept(), or by
// polling the record.
//
// Each attempt also removes the expired entries ahead of ours. An entry has expired when the
// server's clock has passed its expiry time, or when our own clock shows that a holder has not
// renewed its lease in time (PROTOCOL.md, "Expired entries"). contender.hpp defines the terms.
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

// A waiter joins the queue regardless of the queue's length if at least this much of its wait
// timeout remains, because the holders may release sooner than usual.
constexpr milliseconds always_enqueue_threshold{5};

// How often one call of try_acquire() may renew the entry of a waiter.
constexpr int max_refreshes = 4;

/// Until when a server is presumed to be out of memory.
struct ServerOutOfMemoryState {
  std::atomic<Clock::time_point> until;
};

/// Whether to stop retrying a write after which the item was missing `retries` times. A missing
/// item means either that another client deleted it or that the server is out of memory, so memory
/// is blamed only after `max_tries` retries. For the next second, the server is presumed to be
/// full, and fail-open locks give up after one retry.
bool is_out_of_retries(const RoutedLock& lock, int retries) {
  auto& full_until = lock.server().state<ServerOutOfMemoryState>().until;
  if (retries < max_tries)
    return retries > 0 && lock->is_fail_open() && Clock::now() < full_until.load();
  full_until.store(Clock::now() + std::chrono::seconds(1));
  return true;
}

/// Whether a waiter should rewrite the record, because it is long or would expire during the wait.
bool needs_rewrite(const Record& found, const RoutedLock& lock) {
  const milliseconds needed = min_lifetime(*lock, lock->first_lease.length) + confirmation_grace;
  const bool expires_soon =
      found.expiry != 0 && found.expiry < lock.server().clock().end_of(needed);
  return expires_soon || found.needs_compaction();
}

/// Records the length of the log, and whether there is room for another holder, as hints for this
/// process's next acquires of the key.
void update_key_stats(const Record& found, const RoutedLock& lock,
                      const std::string& acquisition_id) {
  const bool is_shared = lock->capacity != exclusive;
  // Extending the item's TTL needs a `cas`, which fails while other clients keep appending. So when
  // the item is about to expire, new acquires pause briefly to let that `cas` succeed.
  const bool expires_soon = is_shared && found.entries.size() > 1 && found.expiry != 0 &&
                            found.expiry <= lock.server().clock().end_of(lock->options.timeout);
  lock->stats.note_record_size(found);
  if (expires_soon) lock->stats.note_near_expiry();
  if (!is_shared) return;
  const std::size_t others = found.entries.size() - (found.includes(acquisition_id) ? 1 : 0);
  const bool has_room = others > 0 && found.entries.size() < max_record_entries &&
                        (found.has_room_for(lock->capacity) || found.holds(acquisition_id));
  lock->stats.note_free_capacity(lock.item_hash(), has_room ? lock->capacity : 0);
}

/// Whether the lock may be granted before `until`. If not, the acquire polls, because joining the
/// queue and leaving it again would delay others.
bool may_be_granted_in_time(const LockSpec& spec, Clock::time_point until, std::size_t waiters) {
  const auto remaining = until - Clock::now();
  return remaining >= always_enqueue_threshold ||
         static_cast<std::int64_t>(waiters) * spec.stats.hold().typical < remaining;
}

/// Whether `holder` is a thread of this process that will wake our in-process queue when it
/// releases the lock. That is not the case if it uses another in-process queue (for another server
/// list), has not noticed that it got the lock, or is only a reservation. A non-exclusive holder
/// does not count either, because other processes may hold the lock too.
bool wakes_local_queue(const Entry& holder, const LockSpec& spec) {
  if (!belongs_to_this_process(holder.acquisition_id) ||
      !spec.stats.was_held_with_server_list(spec.list_hash))
    return false;
  return holder.confirmed && !holder.reserved && holder.capacity == exclusive;
}

Contention contention_of(const Record& found, const AcquireState& state, Clock::duration round_trip,
                         bool is_notifiable) {
  assert(!found.entries.empty());
  const Entry& holder = found.entries.front();
  return {.holder = fmt::format("{}:{}", holder.acquisition_id, holder.count),
          .hold = found.hold,
          .round_trip = round_trip,
          .queue_position = state.position,
          .local = state.is_held_here,
          .notifiable = is_notifiable};
}

/// Returns the exception that is being handled. A library Error is recreated to name `key`, because
/// the request that failed was shared by several keys.
std::exception_ptr current_error_for(const Key& key) noexcept try {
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
      wait_(routed_lock(), std::move(wake)),
      expired_(routed_lock()),
      guard_(spec().options.restart_guard),
      may_pause_for_compaction_(wait_mode != WaitMode::no_wait) {}

// One attempt

Contender::Attempt Contender::try_acquire(QueueJoinPolicy queueing) {
  if (writer_.acquisition_id().empty()) writer_.new_acquisition_id();
  queueing_ = queueing;

  // Write nothing if the server is known to have restarted so recently that no lock may be granted.
  // A restart that we do not know about yet is detected later, from the response. Skip this check
  // after a failed prefetch, because it could contact the failing server again.
  if (!has_failed()) {
    const Admission admission =
        spec().cluster->prepare(routed_lock().server(), spec().key, spec().options.timeout, guard_);
    if (!admission.is_admitted) {
      dequeue_async();
      return BlockedByGuard{admission.retry_at, admission.is_restart_pause};
    }
    writer_.set_admitted_generation(admission.cache_generation);

    // Lengthen the initial lease if recent requests have shown that the server is too slow for a
    // short one.
    if (!is_in_record_ && !prefetched_)
      writer_.set_lease(std::max(writer_.lease(), routed_lock().first_lease()));
  }

  try {
    // A prefetched response or a grant notification makes the first request unnecessary.
    if (prefetched_) return handle_result(take_prefetched_response());
    if (const auto grant = wait_.take_grant()) return accept(*grant);

    if (const auto pause = pause_before_first_request()) return *pause;
    return handle_result(first_request());
  } catch (const std::exception& error) {
    recover_from(error);
    throw;
  }
}

/// The common case is the `add` at the end of this function. An `add` would fail if the record
/// exists, so if this process has recently seen other entries there, the acquire saves a round trip
/// by appending its entry right away.
Response Contender::first_request() {
  if (!may_write_new_entry()) return writer_.read();
  const KeyStats& stats = spec().stats;
  const auto begin_wait = [&] { return wait_.begin(writer_.acquisition_id(), Clock::now()); };

  const bool expects_room_beside_others =
      spec().capacity != exclusive &&
      stats.had_room_for(routed_lock().item_hash(), spec().capacity);
  if (expects_room_beside_others) return writer_.enqueue_or_add(begin_wait());

  // Append without reading first only if the item was recently seen to be a lock record. Otherwise
  // the append could corrupt another application's item (PROTOCOL.md, "Rules of the record").
  const bool expects_queue =
      may_queue() && stats.contended() && stats.is_known_record(routed_lock().item_hash());
  if (expects_queue && may_be_granted_in_time(spec(), queueing_.until, stats.waiters()))
    return writer_.enqueue(begin_wait());

  // `add` fails if there is a record, so two clients can't both find the key free.
  return last_read_ == LastRead::none ? writer_.add() : writer_.read();
}

bool Contender::may_write_new_entry() const noexcept {
  return !is_in_record_ && (last_read_ == LastRead::none || last_read_ == LastRead::contended);
}

/// Returns a pause if the lock's log has grown too long, at most once per acquire. Compacting the
/// log needs a `cas`, which would keep failing if new clients appended their entries without a
/// pause.
std::optional<Contender::CompactionDelay> Contender::pause_before_first_request() {
  if (!may_write_new_entry() || !may_pause_for_compaction_) return std::nullopt;
  may_pause_for_compaction_ = false;
  const auto pause = spec().stats.take_compaction_delay();
  if (pause.count() <= 0) return std::nullopt;
  return CompactionDelay{Clock::now() + pause};
}

/// Each iteration examines one response, and either returns a result or sends one more request.
Contender::Attempt Contender::handle_result(Response response) {
  Server& server = routed_lock().server();
  int add_retries = 0;
  int refreshes = 0;
  Action last_action = Action::nothing;
  for (int tries = 0; tries < max_contended_attempts; ++tries) {
    if (const auto guarded = detect_restart_block(response)) return *guarded;

    // There is no record. Either the holder deleted it between our write and our read, or the
    // server is out of memory and stores nothing.
    if (!response.snapshot.lock) {
      new_acquisition_id();
      if (is_out_of_retries(routed_lock(), add_retries++)) raise_out_of_memory(server, spec().key);
      response = writer_.add();
      continue;
    }

    // If our last request removed an entry, the waiters behind that entry may now hold the lock.
    Record found = read(response);
    if (last_action == Action::remove_expired || last_action == Action::dequeue)
      server.notifier().notify_holders(found, response.snapshot, writer_.acquisition_id());
    last_action = Action::nothing;

    // Fast path: we hold the lock. The lease counts from before our write was sent, because the
    // response may have been delayed (PROTOCOL.md, "Rules of leases").
    if (found.holds(writer_.acquisition_id())) {
      record_held_state(found);
      auto next = write_if_lease_not_valid(found, response.snapshot);
      if (!next) {
        return check_grant(response.snapshot, std::move(found), writer_.written().started,
                           writer_.lease(), GrantConfirmation::done);
      }
      response = *std::move(next);
      continue;
    }

    if (withdraw_if_same_server(found, response.snapshot)) return SameServer{};

    // We don't hold the lock, usually because another client does.
    const AcquireState state = acquire_state(found, response);
    last_action = next_action(state);
    if (last_action == Action::refresh_wait && refreshes++ == max_refreshes)
      last_action = Action::nothing;
    if (last_action == Action::nothing) return report_contention(std::move(found), state, response);
    response = perform_action(last_action, found, response.snapshot.lock->cas);
  }
  throw ServerError(fmt::format("the lock \"{}\" at {} was modified concurrently during every "
                                "attempt: reduce the number of clients that wait for it",
                                spec().key.text(), server.name()),
                    spec().key.text(), server.name());
}

Record Contender::read(Response& response) {
  const Snapshot& snapshot = response.snapshot;
  std::optional<Record> found = writer_.take_record(response);
  if (!found) {
    forget();
    spec().stats.forget_record();
    raise_unreadable_item(spec().key, routed_lock().server(), snapshot.lock->value);
  }

  // A record that we have just written ourselves says nothing about other clients.
  if (!snapshot.matches_sent_value) {
    spec().stats.learn(found->hold);
    spec().stats.note_record(routed_lock().item_hash());
  }
  update_key_stats(*found, routed_lock(), writer_.acquisition_id());
  return *std::move(found);
}

/// Cleans up after a failed attempt. A waiter that will retry keeps its place in the queue.
/// Otherwise, any entry that the failed request may have stored is removed in the background,
/// because an orphaned entry would block all other clients for a whole lease (PROTOCOL.md, "Rules
/// of releases").
void Contender::recover_from(const std::exception& error) {
  const bool keeps_its_place = is_in_record_ && spec().retries(error);
  if (keeps_its_place) {
    has_unacked_request_ = true;
    return adopt_queue_entry(writer_.take_acquisition_id());
  }

  if (is_in_record_ || writer_.may_have_stored())
    schedule_removal(routed_lock(), writer_.acquisition_id());
  forget();
}

void Contender::new_acquisition_id() {
  writer_.new_acquisition_id();
  wait_.end();
  is_in_record_ = false;
}

// When the record shows us as a holder

void Contender::record_held_state(const Record& found) {
  const bool was_granted = is_in_record_ && !found.find(writer_.acquisition_id())->confirmed;
  is_in_record_ = true;
  if (was_granted && wait_.note_grant_known())
    routed_lock().server().notifier().note_grant(GrantKind::polled);
}

/// A holder may rely on its lease only if the record that it read back shows that lease
/// (PROTOCOL.md, "Rules of leases"). This function checks each condition in turn, and sends a write
/// that fixes the first one that fails. An uncontended acquire needs no such write unless its owner
/// is named.
std::optional<Response> Contender::write_if_lease_not_valid(const Record& found,
                                                            const Snapshot& snapshot) {
  assert(found.holds(writer_.acquisition_id()));
  const Entry& own = *found.find(writer_.acquisition_id());
  const EntryWriter::LastWrite& written = writer_.written();
  const milliseconds lease = writer_.lease();
  const bool item_lasts = found.outlasts(own, written.with_expiry);
  const bool shows_our_write =
      own.count >= written.count && (written.is_bounded || !own.is_bounded());
  const bool was_write_seen_in_previous_response = has_shown_unbounded_write_;
  has_shown_unbounded_write_ = shows_our_write && !written.is_bounded;

  // Our write did not take effect, so write again. If it was a `cas` that lost to another client's
  // rewrite, and the item now lives long enough, append a renewal instead, because an append cannot
  // lose such a race.
  if (!shows_our_write) {
    const bool lost_cas_race = written.with_expiry && found.expiry != 0 && item_lasts;
    return lost_cas_race ? writer_.extend(own, lease) : rewrite_with_lease(found, snapshot);
  }

  // Renew the entry if we have not yet acknowledged that we got the lock, or if its stored expiry
  // time is earlier than the one that we wrote.
  if (!own.confirmed || own.end < written.end) return writer_.extend(own, lease);

  // If an earlier write got no response, the entry's higher `count` may come from that write and
  // not from our latest one. Waiters start measuring the lease when they see `count` change, so
  // they could start earlier than we do and remove us too soon. To prevent that, our writes now
  // tell waiters to go by the stored expiry time, and we repeat the write until two consecutive
  // responses show it (PROTOCOL.md, "Rules of watched leases").
  if (writer_.unacked_writes() > 0 && !was_write_seen_in_previous_response)
    return writer_.extend(own, lease);

  // Either the item would expire during our lease, or the lease duration stored in our entry is too
  // short, so that waiters would remove the entry early. Both can be fixed only by rewriting the
  // record.
  if (!item_lasts || !own.allows(lease)) return rewrite_with_lease(found, snapshot);

  if (lock_request().owner.is_named()) return join_named_owner(found, snapshot);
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

Contender::Attempt Contender::check_grant(const Snapshot& snapshot, Record found,
                                          Clock::time_point started, milliseconds lease,
                                          GrantConfirmation confirmation) {
  assert(snapshot.lock && found.includes(writer_.acquisition_id()));
  const bool confirmed = confirmation == GrantConfirmation::done;
  wait_.end();

  // Threads of this process may pass the lock among themselves only for a limited time, which
  // starts here. If they can reuse this entry without a request, start it now instead of when our
  // request was sent, so that a slow response does not use up that time.
  const bool includes_request_time = confirmed && !spec().may_reuse_entry();
  if (cohort_.passes == 0) cohort_.since = includes_request_time ? started : Clock::now();

  // The server metadata was read together with the record. It shows whether all clients use our
  // server list, and whether the server was restarted or flushed (PROTOCOL.md, "Rules of the server
  // list").
  const Admission now = routed_lock().admit(snapshot, guard_);

  // If the server has restarted since the record was read, our entry is gone. Otherwise, record on
  // the server that it has granted a lock. That write can also reveal a restart.
  bool is_gone = now.cache_generation.incarnation != snapshot.incarnation;
  if (!is_gone && now.is_admitted)
    is_gone = !write_granted_marker(routed_lock().server(), spec().key.text(), now);

  // From here on, `granted` owns the entry and is responsible for removing it.
  const Placement placement = home_servers_.placement(*now.metadata);
  const std::uint64_t fencing_epoch = home_servers_.fencing_epoch(now);
  Granted granted{.lock = routed_lock(),
                  .acquisition_id = writer_.take_acquisition_id(),
                  .record = std::move(found),
                  .cas = snapshot.lock->cas,
                  .home = HomeServer(routed_lock().server(), now.metadata),
                  .incarnation = now.cache_generation.incarnation,
                  .fencing_epoch = fencing_epoch,
                  .started = started,
                  .lease = lease,
                  .confirmed = confirmed,
                  .cohort = cohort_,
                  .needs_no_other_server = placement.is_only_this_server(),
                  .unacked_writes = writer_.unacked_writes()};
  forget();

  // Release the lock again if the server has restarted, may not grant locks yet after an earlier
  // restart, or responded so late that the caller would lose the lease immediately.
  if (is_gone || !now.is_admitted || granted.is_nearly_expired()) {
    granted.remove_now();
    if (!now.is_admitted) return BlockedByGuard{now.retry_at, now.is_restart_pause};
    return Contended{};
  }

  // Fast path: no server list change is in progress, so the key needs no other server.
  if (granted.needs_no_other_server && !home_servers_.first()) return granted;
  return check_if_other_server_needed(std::move(granted), now, placement);
}

// When another client holds the lock

AcquireState Contender::acquire_state(const Record& found, const Response& response) {
  AcquireState at;
  at.position = found.queue_position(writer_.acquisition_id());
  if (at.position) {
    at.is_newly_queued = !wait_.has_polled();
    record_queued_state(found, response, at);
  } else {
    // Our entry is not in the record, but it may have been granted the lock and removed without our
    // noticing. Switch to a new id, so that a late notification of that grant cannot be mistaken
    // for a grant to our next entry (PROTOCOL.md, "Rules of the queue").
    new_acquisition_id();
  }

  // Expired entries are about to be removed, so they must not cause a mode conflict or count toward
  // the length of the queue.
  const bool defers_to_earlier_waiters = at.position || last_read_ == LastRead::full;
  expired_.find(found, writer_.acquisition_id(), defers_to_earlier_waiters);
  at.has_expired_entries = expired_.any();
  if (!at.has_expired_entries && !expired_.has_seen_expired()) check_modes(found);
  at.is_free = found.entries.empty();
  if (at.has_expired_entries || at.is_free) return at;

  at.may_share = may_hold_beside_others(found);
  // If our last append left the CAS id unchanged, memcached rejected it because the item is full.
  at.append_can_succeed = enqueued_at_cas_id_ != response.snapshot.lock->cas.id;
  const bool joins_the_holders = !at.position && at.may_share && at.append_can_succeed;
  if (!joins_the_holders) fill_in_queue_state(found, at);
  return at;
}

void Contender::record_queued_state(const Record& found, const Response& response,
                                    const AcquireState& state) {
  is_in_record_ = true;
  wait_.note(found, *found.find(writer_.acquisition_id()), response, writer_.written());

  // The first waiter announces itself to the holder. The holder then releases with an append right
  // away, instead of trying to delete the item, and notifies the waiter.
  Server& server = routed_lock().server();
  const bool has_become_first = state.is_newly_queued && state.position == 0U;
  if (has_become_first && server.notifier().is_on())
    server.notifier().socket().notify_of_waiter(found.entries.front());
}

void Contender::check_modes(const Record& found) {
  if (is_mode_compatible(found, lock_request())) return;
  if (is_in_record_) remove_queue_entry({routed_lock(), writer_.take_acquisition_id()});
  forget();
  raise_mode_conflict(found, lock_request());
}

bool Contender::may_hold_beside_others(const Record& found) const {
  const OwnerId& owner = lock_request().owner;
  if (owner.is_named() && found.is_held_by(owner.word(), spec().capacity)) return true;
  return found.entries.size() < max_record_entries && found.has_room_for(spec().capacity);
}

void Contender::fill_in_queue_state(const Record& found, AcquireState& state) {
  const bool is_record_full = !state.position && found.entries.size() >= max_record_entries;
  state.is_full = is_record_full || state.position.value_or(found.waiters()) >= max_queued_waiters;
  state.is_held_here = queueing_.in_local_queue && wakes_local_queue(found.entries.front(), spec());
  state.may_queue = may_queue();
  state.may_be_granted_before_timeout =
      state.may_queue && may_be_granted_in_time(spec(), queueing_.until, found.waiters());

  // Other waiters remove an entry that has not been written for too long, so refresh ours after
  // half of that time.
  if (state.position) {
    const milliseconds refresh_period = std::min(wait_.length(), expired_.idle_timeout());
    state.needs_refresh = needs_rewrite(found, routed_lock()) ||
                          Clock::now() >= writer_.written().started + refresh_period / 2;
  }

  if (state.is_full) {
    last_read_ = LastRead::full;
    return;
  }
  spec().stats.note_contention(found.waiters());
  last_read_ = state.is_held_here ? LastRead::held_here : LastRead::contended;
}

Response Contender::perform_action(Action action, const Record& found, Cas cas) {
  switch (action) {
    case Action::enqueue: {
      Response response = writer_.enqueue(wait_.begin(writer_.acquisition_id(), Clock::now()));
      // If the request was resent, the append may never have arrived, so an unchanged CAS id would
      // not prove that the item is full.
      enqueued_at_cas_id_ = response.snapshot.was_resent ? 0 : cas.id;
      return response;
    }
    case Action::refresh_wait:
      if (needs_rewrite(found, routed_lock())) return writer_.replace(found, cas);
      return writer_.extend(*found.find(writer_.acquisition_id()), wait_.lengthen_for_refresh());
    case Action::remove_expired:
      expired_.warn_if_holder_expired(found);
      if (auto pruned = expired_.choose_pruned_rewrite(found, cas.id))
        return writer_.replace(*std::move(pruned), cas);
      return writer_.append(expired_.removals());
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
  is_in_record_ = false;  // so that recover_from() does not keep the entry after an error
  Response response = writer_.append(std::move(log_op));
  new_acquisition_id();
  return response;
}

Contender::Contended Contender::report_contention(Record found, const AcquireState& state,
                                                  const Response& response) {
  if (may_queue()) warn_of_slow_holder(routed_lock(), found.entries.front());

  const bool is_notifiable = state.position && wait_.is_notifiable();
  Contended result{contention_of(found, state, Clock::now() - response.sent_at, is_notifiable)};
  result.contention.latest_poll_time = expired_.next_check();
  contended_record_.emplace(std::move(found), response.snapshot.lock->cas);
  return result;
}

/// Handles a notification that we were granted the lock. The waiter normally acknowledges the grant
/// with a request, which starts its full lease.
///
/// Only the waiter for a fail-open lock may use the lock immediately. It then has a short lease
/// until a background thread sends the acknowledgment. This is safe because other clients wait for
/// that acknowledgment for one lease duration, up to 2 s (`confirmation_grace`), before they remove
/// the entry. The short lease is no longer than that, and counts from our last poll, which preceded
/// the grant (PROTOCOL.md, "Rules of notifications").
Contender::Attempt Contender::accept(const GrantNotice& grant) {
  auto found = Record::parse(grant.record);
  const Entry* const our_entry = found ? found->find(writer_.acquisition_id()) : nullptr;
  if (our_entry == nullptr) return handle_result(writer_.read());

  is_in_record_ = true;
  (void)wait_.note_grant_known();
  spec().stats.learn(found->hold);
  routed_lock().server().notifier().note_grant(GrantKind::notified, grant.by_datagram);

  const auto lease = wait_.lease_from_notification(grant, *our_entry, writer_.lease());
  if (!lease || must_confirm_first())
    return handle_result(writer_.extend(*our_entry, writer_.lease()));

  // The notification contains only our entry. Add a placeholder for the other entries, so that the
  // release does not delete the whole record. The placeholder is never written to the server,
  // because this grant has no usable CAS id.
  if (!grant.alone) {
    found->entries.push_back(entry_of(lock_request(), "others"));
    found->entries.back().capacity = exclusive;
  }
  return check_grant(lease->snapshot, *std::move(found), lease->started, lease->length,
                     GrantConfirmation::pending);
}

bool Contender::must_confirm_first() const {
  // A fail-closed or renewing holder relies on its full lease, so it cannot leave the
  // acknowledgment to a background thread. If the process stalled before that thread ran, another
  // client could take the lock within 2 s.
  if (!spec().is_fail_open() || spec().options.renew) return true;
  // A request of ours that is still in flight could shorten the entry's expiry time, unless we
  // acknowledge the grant first.
  if (has_unacked_request_) return true;
  // During a server list change, and for a named owner, the notification does not carry enough
  // information to determine the fencing token.
  const bool is_list_changing =
      home_servers_.first() || home_servers_.needs_other_server(*wait_.metadata());
  if (is_list_changing || lock_request().owner.is_named()) return true;
  return !can_renew(routed_lock());
}

Contender::Attempt Contender::receive(Handoff handoff) {
  handoff.snapshot.matches_sent_value = false;  // the value was sent by another thread's writer
  dequeue_async();

  // The previous holder passed on its own entry and lease, so no request is needed. The lease must
  // be checked again, because this thread may have stalled since the hand-over.
  if (handoff.reused) {
    if (!handoff.reused->is_nearly_expired()) return std::move(*handoff.reused);
    handoff.reused->remove_now();
    return Contended{};
  }

  // Nothing may throw before the writer has taken over the entry, because until then an error would
  // leave the entry in the record.
  writer_.take_over(
      std::move(handoff.acquisition_id),
      {.started = handoff.started, .end = handoff.end, .with_expiry = handoff.with_expiry});
  writer_.set_lease(handoff.lease);
  writer_.set_admitted_generation(CacheGeneration::of(handoff.snapshot));
  is_in_record_ = true;
  cohort_ = handoff.cohort;

  try {
    return handle_result({std::move(handoff.snapshot), handoff.started, std::move(handoff.record)});
  } catch (const std::exception& error) {
    recover_from(error);
    throw;
  }
}

// Giving up

Contender::~Contender() {
  if (prefetched_) dequeue_async();
  if (is_in_record_) remove_queue_entry({routed_lock(), writer_.take_acquisition_id()});
}

void Contender::forget() noexcept {
  prefetched_.reset();
  contended_record_.reset();
  wait_.end();
  writer_.retire_acquisition_id();
  is_in_record_ = false;
}

void Contender::dequeue_async() noexcept {
  const bool has_response = prefetched_ && !prefetched_->error;
  bool may_be_stored = is_in_record_ || writer_.may_have_stored();

  // If the prefetched record is not the one that we sent, our `add` has usually failed and there is
  // nothing to remove.
  if (has_response && !prefetched_->response.snapshot.matches_sent_value) {
    try {
      const auto record = parse_record(prefetched_->response.snapshot.lock);
      may_be_stored = record && record->includes(writer_.acquisition_id());
    } catch (const std::exception&) {  // out of memory; removing an absent entry is harmless
    }
  }

  if (may_be_stored) {
    schedule_removal(routed_lock(), writer_.acquisition_id(),
                     is_in_record_ || has_response ? WasStored::yes : WasStored::maybe);
  }
  forget();
}

void Contender::shorten_unconfirmed_grants() noexcept {
  if (!contended_record_) return;
  try {
    auto [record, cas] = *std::exchange(contended_record_, std::nullopt);
    shorten_unconfirmed_holders(routed_lock().server(), spec().key, std::move(record), cas);
  } catch (const std::exception&) {
    // The server is failing, so leave the queue in the background instead of blocking on another
    // request.
    dequeue_async();
  }
}

std::optional<QueueEntry> Contender::detach_queue_entry() noexcept {
  // The adopting thread would not know about our writes that may still be in flight.
  if (!is_in_record_ || writer_.unacked_writes() > 0) return std::nullopt;
  QueueEntry queue_entry{routed_lock(), writer_.take_acquisition_id()};
  forget();
  return queue_entry;
}

void Contender::adopt_queue_entry(std::string acquisition_id) {
  forget();
  // We do not know when the other thread last wrote the entry, so our lease cannot count from that
  // write. Recording an impossibly late expiry time forces write_if_lease_not_valid() to write the
  // entry again once it holds the lock.
  writer_.take_over(std::move(acquisition_id), {.end = std::numeric_limits<std::int64_t>::max()});
  is_in_record_ = true;
  (void)wait_.begin(writer_.acquisition_id());
}

// After a restart of memcached (PROTOCOL.md, "Rules of restarts")

/// After a restart or flush, earlier holders write their entries again to restore their locks. They
/// would mistake our entry for a new holder and give up, so it must not stay in the record. We
/// detect a flush only from the response to our write, so we remove the entry before any other
/// request, even if it then turns out that locks may be granted.
///
/// If the server appears freshly flushed in every iteration, it is out of memory and cannot keep
/// any item.
std::optional<Contender::BlockedByGuard> Contender::detect_restart_block(Response& response) {
  for (int tries = 0; tries < max_tries; ++tries) {
    // If the record disappeared while we were queued, read the metadata to check for a flush.
    const bool has_record_disappeared = is_in_record_ && !response.snapshot.lock;
    if (has_record_disappeared && !response.snapshot.includes_metadata)
      response = writer_.read_with_metadata();

    // Fast path: the server has not been restarted or flushed since this acquire last checked.
    const Snapshot& snapshot = response.snapshot;
    const bool is_new_generation = needs_restart_guard_check(snapshot);
    if (!is_new_generation && snapshot.incarnation == writer_.admitted_generation().incarnation)
      return std::nullopt;

    if (is_new_generation) withdraw_entry(response);
    const Admission admission = routed_lock().admit(snapshot, guard_);
    if (!admission.is_admitted) {
      if (!snapshot.lock) forget();
      dequeue_async();  // our entry may still exist, as after a warm restart
      return BlockedByGuard{admission.retry_at, admission.is_restart_pause};
    }

    writer_.set_admitted_generation(admission.cache_generation);
    if (!is_new_generation) return std::nullopt;
    response = writer_.read_with_metadata();
  }
  raise_out_of_memory(routed_lock().server(), spec().key);
}

bool Contender::needs_restart_guard_check(const Snapshot& snapshot) const {
  return guard_ != RestartGuard::off && snapshot.includes_metadata &&
         !writer_.admitted_generation().is_proven_by(snapshot);
}

void Contender::withdraw_entry(Response& response) {
  is_in_record_ = false;  // so that recover_from() does not keep the entry after an error
  if (const std::optional<Item>& item = response.snapshot.lock) {
    if (Record found = read(response); found.includes(writer_.acquisition_id()))
      remove_entry(routed_lock().server(), spec().key, writer_.acquisition_id(), found, item->cas);
  }
  new_acquisition_id();
}

// During a server list change (PROTOCOL.md, "Rules of server list changes")

bool Contender::withdraw_if_same_server(const Record& found, const Snapshot& snapshot) {
  // Process changed server metadata here, so that the client learns of a server list change even
  // while it waits. Otherwise the metadata would be examined only once the lock is granted.
  Server& server = routed_lock().server();
  const bool has_metadata_changed =
      snapshot.includes_metadata &&
      !spec().cluster->is_metadata_current(server, snapshot.metadata, snapshot.incarnation, {});
  if (has_metadata_changed) (void)routed_lock().admit(snapshot, RestartGuard::off);
  if (!home_servers_.is_same_as_first_server(snapshot.metadata)) return false;

  if (!found.includes(writer_.acquisition_id())) forget();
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
    const bool is_same = first->metadata().id == admission.metadata->id;
    if (!is_same && !home_servers_.is_second_server_outdated({admission.metadata, {}}))
      return std::move(granted);
    granted.remove_now();
    if (is_same) return SameServer{};
    return NeedsOtherServerFirst{};
  }

  // Clients lock at the old list's server first, because fencing tokens must come from the new
  // list's server. Mutual exclusion does not depend on this order.
  const bool server_has_older_list =
      !placement.includes_this_server &&
      spec().cluster->precedes(admission.metadata->list, routed_lock().server(),
                               routed_lock().membership());
  const bool is_out_of_order =
      placement.includes_this_server || placement.next_home != nullptr || server_has_older_list;
  if (placement.current_home != nullptr && is_out_of_order) {
    granted.remove_now();
    return NeedsOtherServerFirst{placement.current_home};
  }

  if (placement.includes_this_server)
    return NeedsSecondServer{.first = std::move(granted),
                             .other = placement.next_home,
                             .floor = admission.metadata->floor};
  return NeedsSecondServer{.first = std::move(granted),
                           .other = placement.current_home,
                           .is_first_server_obsolete = true};
}

// Named owners, which several processes share (OwnerId::named())

std::optional<Response> Contender::join_named_owner(const Record& found, const Snapshot& snapshot) {
  const Entry& our_entry = *found.find(writer_.acquisition_id());
  if (!our_entry.fence) return propose_fencing_token(snapshot);

  // A reservation keeps the lock for an owner that is not using it. The owner holds the lock again
  // now, so remove its reservations.
  std::string log_ops;
  for (const Entry& holder : std::span(found.entries).first(found.holders())) {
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
  if (!snapshot.includes_metadata) return writer_.read_with_metadata();
  const Admission admission = routed_lock().admit(snapshot, RestartGuard::off);
  if (admission.cache_generation.incarnation != snapshot.incarnation) {
    throw Unavailable(fmt::format("{} was restarted while a command was in flight; try again",
                                  routed_lock().server().name()),
                      spec().key.text(), routed_lock().server().name());
  }

  // If the lock must be held at another server too, the fencing token comes from there.
  const auto& versioned = snapshot.metadata;
  if (versioned && (home_servers_.needs_other_server(*versioned) ||
                    home_servers_.is_second_server_outdated(*versioned)))
    return std::nullopt;

  std::string log_op;
  append_fence_op(log_op, writer_.acquisition_id(),
                  home_servers_.inherited_token_or(
                      {home_servers_.fencing_epoch(admission), snapshot.lock->cas.id}));
  return writer_.append(std::move(log_op));
}

// Prefetching, which lets the keys of a LockSet share their first round trip

bool Contender::prefetch(Server& server, std::span<Contender* const> contenders) noexcept {
  bool has_response = true;
  for_each_chunk(contenders, Server::max_locks_per_request, [&](std::span<Contender* const> chunk) {
    try {
      prefetch_in_one_request(server, chunk);
    } catch (...) {
      has_response = false;
      for (Contender* contender : chunk)
        contender->prefetched_ = Prefetched{{}, current_error_for(contender->spec().key)};
    }
  });
  return has_response;
}

void Contender::prefetch_in_one_request(Server& server, std::span<Contender* const> contenders) {
  std::vector<Contender*> senders;
  std::vector<Server::Write> requests;
  for (Contender* contender : contenders) {
    const LockSpec& spec = contender->spec();
    const Admission admission =
        spec.cluster->prepare(server, spec.key, spec.options.timeout, contender->guard_);
    if (!admission.is_admitted || contender->is_in_record_) continue;

    contender->writer_.set_admitted_generation(admission.cache_generation);
    contender->writer_.set_lease(contender->routed_lock().first_lease());
    if (contender->writer_.acquisition_id().empty()) contender->writer_.new_acquisition_id();
    requests.push_back(contender->writer_.prepare_add());
    senders.push_back(contender);
  }
  send_first_requests(server, senders, requests);
  replace_released_entries(server, senders);

  // If the server was restarted or flushed, remove all of our new entries now, because they would
  // stop earlier holders from restoring their locks. Each key's own attempt would remove its entry
  // too, but only after the first key's attempt has reinitialized the server.
  std::erase_if(senders, [](const Contender* contender) {
    return !contender->needs_restart_guard_check(contender->prefetched_->response.snapshot);
  });
  release_prefetched(server, senders);
}

Response Contender::take_prefetched_response() {
  Prefetched prefetched = *std::exchange(prefetched_, std::nullopt);
  if (prefetched.error) std::rethrow_exception(prefetched.error);
  return std::move(prefetched.response);
}

/// After a stall, entries that this process has released may still be in their records, because the
/// background thread has not removed them yet. Replacing them all in one batch saves two round
/// trips per key.
void Contender::replace_released_entries(Server& server, std::span<Contender* const> contenders) {
  std::vector<Contender*> senders;
  std::vector<Server::Write> requests;
  for (Contender* contender : contenders) {
    const Snapshot& snapshot = contender->prefetched_->response.snapshot;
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
  std::vector<Snapshot> found = server.write_and_read_all(requests);
  for (std::size_t i = 0; i < senders.size(); ++i) {
    senders[i]->prefetched_ =
        Prefetched{senders[i]->writer_.process_add_response(std::move(found[i]), sent_at), nullptr};
  }
}

void Contender::release_prefetched(Server& server,
                                   std::span<Contender* const> contenders) noexcept {
  try {
    std::vector<Contender*> sole_holders;
    std::vector<Server::Write> requests;
    for (Contender* contender : contenders) {
      if (!contender->prefetched_ || !contender->prefetched_->response.snapshot.matches_sent_value)
        continue;
      sole_holders.push_back(contender);
      requests.push_back({.key = &contender->spec().key,
                          .command = Server::Command::remove,
                          .cas = contender->prefetched_->response.snapshot.lock->cas});
    }
    std::vector<Snapshot> found;
    if (!requests.empty()) found = server.write_and_read_all(requests);
    for (std::size_t i = 0; i < sole_holders.size(); ++i) {
      const auto record = parse_record(found[i].lock);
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

std::optional<Granted> acquire_at_second_server(RoutedLock lock, std::string label,
                                                HomeServer first, InheritedToken fence,
                                                milliseconds lease) {
  OwnerId owner = lock->options.owner;
  Contender second(
      {std::move(lock), std::move(owner), std::move(label), lease}, [] {}, WaitMode::no_wait);
  second.home_servers().set_first_server(std::move(first), 0, fence);
  second.skip_restart_guard();
  auto result = second.try_acquire({.until = Contender::do_not_queue});
  auto* const granted = std::get_if<Granted>(&result);
  return granted != nullptr ? std::optional(std::move(*granted)) : std::nullopt;
}

}  // namespace memcachedlock::detail
