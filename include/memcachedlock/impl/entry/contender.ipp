// How an acquire talks to memcached: it writes its entry, reads the record in the same round trip,
// and acts on what it has read (PROTOCOL.md, "Acquire").
//
// A free key takes one request. try_acquire() sends an `add`, handle_result() finds our entry as
// the holder, and check_grant() returns it as Granted.
//
// If the key is held, handle_result() describes the record as a AcquireState, carries out what
// next_action() makes of that (entry/action.hpp), and returns Contended. A thread's first attempt
// usually may not queue. Its second one appends our entry, by first_request() or by that action. A
// later attempt learns of the grant by a datagram, in accept(), or by reading the record.
//
// Each attempt also removes the entries ahead of ours that have expired. That is when the server's
// clock has passed an entry's END, or when our clock shows that a holder has not renewed its lease
// (PROTOCOL.md, "Expired entries").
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

// The limit of waiters in a record, which must stay short because every poll reads it.
// A client that finds the queue full polls.
constexpr std::size_t max_queued_waiters = 200;

// With more time left than this, a waiter joins the queue even if that is long, because holders may
// be quicker than usual.
constexpr milliseconds short_wait{5};

// How often one call of try_acquire() may renew the entry of a waiter.
constexpr int max_refreshes = 4;

/// Until when a server is presumed to be out of memory.
struct FullServer {
  std::atomic<Clock::time_point> until;
};

/// Whether to give up after `retries` repeated writes have left no item. Contention can cause that
/// too, so only a long series shows that the server is full. For the next second, fail-open locks
/// then retry only once.
bool is_out_of_retries(const RoutedLock& lock, int retries) {
  auto& full_until = lock.server().state<FullServer>().until;
  if (retries < max_tries)
    return retries > 0 && lock->is_fail_open() && Clock::now() < full_until.load();
  full_until.store(Clock::now() + std::chrono::seconds(1));
  return true;
}

/// Whether a waiter should rewrite the record, because it is long or would expire during the wait.
bool needs_renewal(const Record& found, const RoutedLock& lock) {
  const milliseconds needed = min_lifetime(*lock, lock->first_lease.length) + confirmation_grace;
  const bool ends_soon = found.expiry != 0 && found.expiry < lock.server().clock().end_of(needed);
  return ends_soon || found.needs_compaction();
}

/// Remembers for the next acquires of this process how long the record is, and whether there is
/// room beside the holders.
void note_state(const Record& found, const RoutedLock& lock, const std::string& acquisition_id) {
  const bool is_shared = lock->capacity != exclusive;
  // EXPIRY can only be put off by a `cas`. If it is near, new clients pause as for a long
  // record.
  const bool ends_soon = is_shared && found.entries.size() > 1 && found.expiry != 0 &&
                         found.expiry <= lock.server().clock().end_of(lock->options.timeout);
  lock->stats.note_length(found);
  if (ends_soon) lock->stats.note_near_expiry();
  if (!is_shared) return;
  const std::size_t others = found.entries.size() - (found.includes(acquisition_id) ? 1 : 0);
  const bool has_room = others > 0 && found.entries.size() < max_record_entries &&
                        (found.has_room_for(lock->capacity) || found.holds(acquisition_id));
  lock->stats.note_room(lock.item_hash(), has_room ? lock->capacity : 0);
}

/// Whether the lock may be granted before `until`. If not, the acquire polls, because joining the
/// queue and leaving it again would delay others.
bool may_be_granted_in_time(const LockSpec& spec, Clock::time_point until, std::size_t waiters) {
  const auto left = until - Clock::now();
  return left >= short_wait ||
         static_cast<std::int64_t>(waiters) * spec.stats.hold().typical < left;
}

/// Whether this holder is a thread of this process that will wake the local queue. It won't if it
/// is in another local queue, or has not noticed its grant. A lock that is not exclusive may have
/// other holders as well.
bool wakes_local_queue(const Entry& holder, const LockSpec& spec) {
  if (!belongs_to_this_process(holder.acquisition_id) || !spec.stats.was_held_by(spec.list_hash))
    return false;
  return holder.confirmed && !holder.reserved && holder.capacity == exclusive;
}

Contention contention_of(const Record& found, const AcquireState& at, Clock::duration round_trip,
                         bool is_notifiable) {
  assert(!found.entries.empty());
  const Entry& holder = found.entries.front();
  return {.holder = fmt::format("{}:{}", holder.acquisition_id, holder.count),
          .hold = found.hold,
          .round_trip = round_trip,
          .queue_position = at.position,
          .local = at.is_held_here,
          .notifiable = is_notifiable};
}

/// Returns the exception that is being handled. An error of a server names `key` then.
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
      may_pause_(wait_mode != WaitMode::no_wait) {}

// One attempt

Contender::Attempt Contender::try_acquire(Queueing queueing) {
  if (writer_.acquisition_id().empty()) writer_.new_acquisition_id();
  queueing_ = queueing;

  // Nothing is written while the restart guard is known to be closed. A restart that we don't know
  // of yet shows in the answer: see find_guard(). After a prefetch has failed, the server is not
  // asked again.
  if (!has_failed()) {
    const Admission before =
        spec().cluster->prepare(routed_lock().server(), spec().key, spec().options.timeout, guard_);
    if (!before.is_admitted) {
      dequeue_async();
      return BlockedByGuard{before.retry_at, before.is_restart_pause};
    }
    writer_.set_admitted_generation(before.cache_generation);

    // The last request may have shown that the server is too slow for a short first lease.
    if (!is_in_record_ && !prefetched_)
      writer_.set_lease(std::max(writer_.lease(), routed_lock().first_lease()));
  }

  try {
    // A prefetch or a datagram may have brought the answer already.
    if (prefetched_) return handle_result(take_prefetched_response());
    if (const auto grant = wait_.take_grant()) return accept(*grant);

    if (const auto pause = pause_before_first_request()) return *pause;
    return handle_result(first_request());
  } catch (const std::exception& error) {
    recover_from(error);
    throw;
  }
}

/// Usually sends the `add` at the end. If this process has lately seen others in the record, that
/// would fail, so it saves a round trip by appending its entry at once.
Response Contender::first_request() {
  if (!is_about_to_join()) return writer_.read();
  const KeyStats& stats = spec().stats;
  const auto begin_wait = [&] { return wait_.begin(writer_.acquisition_id(), Clock::now()); };

  const bool expects_room_beside_others =
      spec().capacity != exclusive &&
      stats.had_room_for(routed_lock().item_hash(), spec().capacity);
  if (expects_room_beside_others) return writer_.enqueue_or_add(begin_wait());

  // A word is appended unread only to an item that was lately seen to be a record. Otherwise it
  // could spoil the item of another program (PROTOCOL.md, "Rules of the record").
  const bool expects_queue =
      may_queue() && stats.contended() && stats.is_known_record(routed_lock().item_hash());
  if (expects_queue && may_be_granted_in_time(spec(), queueing_.until, stats.waiters()))
    return writer_.enqueue(begin_wait());

  // `add` fails if there is a record, so two clients can't both find the key free.
  return last_read_ == LastRead::none ? writer_.add() : writer_.read();
}

bool Contender::is_about_to_join() const noexcept {
  return !is_in_record_ && (last_read_ == LastRead::none || last_read_ == LastRead::contended);
}

/// A long record is shortened by a `cas`, which fails as long as newcomers keep appending.
std::optional<Contender::CompactionDelay> Contender::pause_before_first_request() {
  if (!is_about_to_join() || !may_pause_) return std::nullopt;
  may_pause_ = false;
  const auto pause = spec().stats.take_compaction_delay();
  if (pause.count() <= 0) return std::nullopt;
  return CompactionDelay{Clock::now() + pause};
}

/// Each round looks at one answer, and either has a result or sends one more request.
Contender::Attempt Contender::handle_result(Response response) {
  Server& server = routed_lock().server();
  int adds = 0;
  int refreshes = 0;
  Action last = Action::nothing;
  for (int tries = 0; tries < max_contended_attempts; ++tries) {
    if (const auto guarded = find_guard(response)) return *guarded;

    // The holder has deleted the record between our write and our read, or the server keeps
    // nothing.
    if (!response.snapshot.lock) {
      new_acquisition_id();
      if (is_out_of_retries(routed_lock(), adds++)) raise_out_of_memory(server, spec().key);
      response = writer_.add();
      continue;
    }

    // If our last request has removed an entry, waiters behind that may hold the lock now.
    Record found = read(response);
    if (last == Action::remove_expired || last == Action::dequeue)
      server.notifier().notify_holders(found, response.snapshot, writer_.acquisition_id());
    last = Action::nothing;

    // The usual case: we hold the lock. The lease counts from before our write, because the answer
    // may be late (PROTOCOL.md, "Rules of leases").
    if (found.holds(writer_.acquisition_id())) {
      note_holding(found);
      auto next = secure_lease(found, response.snapshot);
      if (!next) {
        return check_grant(response.snapshot, std::move(found), writer_.written().started,
                           writer_.lease(), Confirmation::done);
      }
      response = *std::move(next);
      continue;
    }

    if (withdraw_if_same_server(found, response.snapshot)) return SameServer{};

    // We don't hold the lock, usually because another client does.
    const AcquireState now = acquire_state(found, response);
    last = next_action(now);
    if (last == Action::refresh_wait && refreshes++ == max_refreshes) last = Action::nothing;
    if (last == Action::nothing) return report_contention(std::move(found), now, response);
    response = perform_action(last, found, response.snapshot.lock->cas);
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

  // A record that we have just made tells nothing about other clients.
  if (!snapshot.matches_sent_value) {
    spec().stats.learn(found->hold);
    spec().stats.note_record(routed_lock().item_hash());
  }
  note_state(*found, routed_lock(), writer_.acquisition_id());
  return *std::move(found);
}

/// An entry that nobody releases would keep all others out for a lease (PROTOCOL.md, "Rules of
/// releases"). So whatever an unanswered request may have stored is removed in the background.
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

void Contender::note_holding(const Record& found) {
  const bool was_granted = is_in_record_ && !found.find(writer_.acquisition_id())->confirmed;
  is_in_record_ = true;
  if (was_granted && wait_.note_grant_known())
    routed_lock().server().notifier().note_grant(GrantKind::polled);
}

/// Applies the read-back rule (PROTOCOL.md, "Rules of leases") to an acquire, and repairs the first
/// condition that fails. After the `add` of a free key, only the last case can apply.
std::optional<Response> Contender::secure_lease(const Record& found, const Snapshot& snapshot) {
  assert(found.holds(writer_.acquisition_id()));
  const Entry& own = *found.find(writer_.acquisition_id());
  const EntryWriter::LastWrite& written = writer_.written();
  const milliseconds lease = writer_.lease();
  const bool item_lasts = found.outlasts(own, written.with_expiry);
  const bool shows_our_write =
      own.count >= written.count && (written.is_bounded || !own.is_bounded());
  const bool was_shown_before = has_shown_unbounded_write_;
  has_shown_unbounded_write_ = shows_our_write && !written.is_bounded;

  // Our write has failed. If it was a `cas`, and the one that came first has made the item last, a
  // word is enough. A word can't fail in that way.
  if (!shows_our_write) {
    const bool was_overtaken = written.with_expiry && found.expiry != 0 && item_lasts;
    return was_overtaken ? writer_.extend(own, lease) : rewrite_with_lease(found, snapshot);
  }

  // The entry is still that of a waiter, or ends before the lease that we would count on.
  if (!own.confirmed || own.end < written.end) return writer_.extend(own, lease);

  // A write that was never answered may have raised COUNT in place of ours. Waiters would then time
  // the lease from an earlier moment than we do. So from then on our writes are not bounded, and
  // two answers in a row must show one of them ("Rules of watched leases").
  if (writer_.unacked_writes() > 0 && !was_shown_before) return writer_.extend(own, lease);

  // The item would expire during the lease, or waiters would remove the entry after a shorter one.
  // Only a rewrite raises EXPIRY and LEASE_MS.
  if (!item_lasts || !own.allows(lease)) return rewrite_with_lease(found, snapshot);

  if (lock_request().owner.is_named()) return join_named_owner(found, snapshot);
  return std::nullopt;
}

Response Contender::rewrite_with_lease(Record record, const Snapshot& snapshot) {
  Entry& own = *record.find(writer_.acquisition_id());
  ++own.count;
  own.confirmed = true;
  own.lease = std::max(own.lease, writer_.lease());
  own.has_bounded_flag = writer_.unacked_writes() == 0;
  return writer_.replace(std::move(record), snapshot.lock->cas);
}

Contender::Attempt Contender::check_grant(const Snapshot& snapshot, Record found,
                                          Clock::time_point started, milliseconds lease,
                                          Confirmation confirmation) {
  assert(snapshot.lock && found.includes(writer_.acquisition_id()));
  const bool confirmed = confirmation == Confirmation::done;
  wait_.end();

  // A slow answer must not use up the time in which the next threads need no request.
  const bool counts_request = confirmed && !spec().may_reuse_entry();
  if (cohort_.passes == 0) cohort_.since = counts_request ? started : Clock::now();

  // The server's own item came with the record. It shows whether all clients have our server list,
  // and whether the server has kept its memory (PROTOCOL.md, "Rules of the server list").
  const Admission now = routed_lock().admit(snapshot, guard_);

  // If the server has restarted since that read, the record is gone. Writing `^granted` may show
  // such a restart, too.
  bool is_gone = now.cache_generation.incarnation != snapshot.incarnation;
  if (!is_gone && now.is_admitted)
    is_gone = !write_granted_marker(routed_lock().server(), spec().key.text(), now);

  // From here on, `granted` answers for the entry.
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
                  .is_sufficient = placement.is_only_this_server(),
                  .unacked_writes = writer_.unacked_writes()};
  forget();

  // A lease is spent if its answer came so late that the caller would lose it at once.
  if (is_gone || !now.is_admitted || granted.is_nearly_expired()) {
    granted.remove_now();
    if (!now.is_admitted) return BlockedByGuard{now.retry_at, now.is_restart_pause};
    return Contended{};
  }

  // The usual case: no move is under way, so the key needs no other server.
  if (granted.is_sufficient && !home_servers_.first()) return granted;
  return check_other_home(std::move(granted), now, placement);
}

// When another client holds the lock

AcquireState Contender::acquire_state(const Record& found, const Response& response) {
  AcquireState at;
  at.position = found.queue_position(writer_.acquisition_id());
  if (at.position) {
    at.is_new = !wait_.has_polled();
    note_waiting(found, response, at);
  } else {
    // Our entry may have been granted and removed unseen. A late datagram for its id must not count
    // for the next entry (PROTOCOL.md, "Rules of the queue").
    new_acquisition_id();
  }

  // Expired entries are removed first, so their modes and their places don't count.
  const bool staggers_removal = at.position || last_read_ == LastRead::full;
  expired_.find(found, writer_.acquisition_id(), staggers_removal);
  at.has_expired = expired_.any();
  if (!at.has_expired && !expired_.has_seen_expired()) check_modes(found);
  at.is_free = found.entries.empty();
  if (at.has_expired || at.is_free) return at;

  at.may_share = may_hold_beside_others(found);
  // If our last append has left the CAS id as it was, memcached has refused it: the item is full.
  at.append_can_succeed = entered_from_ != response.snapshot.lock->cas.id;
  const bool joins_the_holders = !at.position && at.may_share && at.append_can_succeed;
  if (!joins_the_holders) evaluate_wait(found, at);
  return at;
}

void Contender::note_waiting(const Record& found, const Response& response,
                             const AcquireState& at) {
  is_in_record_ = true;
  wait_.note(found, *found.find(writer_.acquisition_id()), response, writer_.written());

  // A holder that knows of a waiter releases by a word at once, and notifies that waiter.
  Server& server = routed_lock().server();
  const bool has_become_first = at.is_new && at.position == 0U;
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

void Contender::evaluate_wait(const Record& found, AcquireState& at) {
  const bool is_record_full = !at.position && found.entries.size() >= max_record_entries;
  at.is_full = is_record_full || at.position.value_or(found.waiters()) >= max_queued_waiters;
  at.is_held_here = queueing_.in_local_queue && wakes_local_queue(found.entries.front(), spec());
  at.may_queue = may_queue();
  at.has_time = at.may_queue && may_be_granted_in_time(spec(), queueing_.until, found.waiters());

  // Other waiters remove an entry that is silent for too long, so it writes after half that time.
  if (at.position) {
    const milliseconds refresh_period = std::min(wait_.length(), expired_.idle_timeout());
    at.must_write = needs_renewal(found, routed_lock()) ||
                    Clock::now() >= writer_.written().started + refresh_period / 2;
  }

  if (at.is_full) {
    last_read_ = LastRead::full;
    return;
  }
  spec().stats.note_contention(found.waiters());
  last_read_ = at.is_held_here ? LastRead::held_here : LastRead::contended;
}

Response Contender::perform_action(Action action, const Record& found, Cas cas) {
  switch (action) {
    case Action::enqueue: {
      Response response = writer_.enqueue(wait_.begin(writer_.acquisition_id(), Clock::now()));
      entered_from_ = response.snapshot.was_resent ? 0 : cas.id;  // it may not have arrived
      return response;
    }
    case Action::refresh_wait:
      if (needs_renewal(found, routed_lock())) return writer_.replace(found, cas);
      return writer_.extend(*found.find(writer_.acquisition_id()), wait_.prolong());
    case Action::remove_expired:
      expired_.warn_of_long_lease(found);
      if (auto rest = expired_.without_expired(found, cas.id))
        return writer_.replace(*std::move(rest), cas);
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
  is_in_record_ = false;  // after an error, the entry must not be kept
  Response response = writer_.append(std::move(log_op));
  new_acquisition_id();
  return response;
}

Contender::Contended Contender::report_contention(Record found, const AcquireState& at,
                                                  const Response& response) {
  if (may_queue()) warn_of_slow_holder(routed_lock(), found.entries.front());

  const bool is_notifiable = at.position && wait_.is_notifiable();
  Contended result{contention_of(found, at, Clock::now() - response.sent_at, is_notifiable)};
  result.contention.poll_by = expired_.next_check();
  busy_.emplace(std::move(found), response.snapshot.lock->cas);
  return result;
}

/// A notified waiter confirms its grant by a request, which begins its whole lease.
///
/// Only the waiter for a soft lock may work at once, without a request. It then has only a short
/// lease, until a background thread confirms the grant. That is safe, because others leave a
/// granted waiter time to confirm: its lease, up to the `confirmation_grace` of 2 s. The short
/// lease is no longer than that, and counts from our last read, which came before the grant
/// (PROTOCOL.md, "Rules of notifications").
Contender::Attempt Contender::accept(const GrantNotice& grant) {
  auto found = Record::parse(grant.record);
  const Entry* const own = found ? found->find(writer_.acquisition_id()) : nullptr;
  if (own == nullptr) return handle_result(writer_.read());

  is_in_record_ = true;
  (void)wait_.note_grant_known();
  spec().stats.learn(found->hold);
  routed_lock().server().notifier().note_grant(GrantKind::notified, grant.by_datagram);

  const auto lease = wait_.lease_of(grant, *own, writer_.lease());
  if (!lease || must_confirm_first()) return handle_result(writer_.extend(*own, writer_.lease()));

  // The datagram shows only our entry. A stand-in for the others keeps the release from deleting
  // the whole record. It is never written, because this grant has no usable CAS id.
  if (!grant.alone) {
    found->entries.push_back(entry_of(lock_request(), "others"));
    found->entries.back().capacity = exclusive;
  }
  return check_grant(lease->snapshot, *std::move(found), lease->started, lease->length,
                     Confirmation::pending);
}

bool Contender::must_confirm_first() const {
  // A strict holder, and one that renews, counts on its whole lease. A pause before a background
  // thread has confirmed the grant would let a second holder begin after the grace.
  if (!spec().is_fail_open() || spec().options.renew) return true;
  // A late request of ours could set the END of the unconfirmed entry back.
  if (has_unacked_request_) return true;
  // In a move, and for a named owner, the fencing token needs more than the datagram says.
  const bool is_moving =
      home_servers_.first() || home_servers_.needs_other_server(*wait_.metadata());
  if (is_moving || lock_request().owner.is_named()) return true;
  return !can_renew(routed_lock());
}

Contender::Attempt Contender::receive(Handoff handoff) {
  handoff.snapshot.matches_sent_value = false;  // another thread has sent it
  dequeue_async();

  // A reused entry was checked at its grant. But this thread may have stalled since the hand-over.
  if (handoff.reused) {
    if (!handoff.reused->is_nearly_expired()) return std::move(*handoff.reused);
    handoff.reused->remove_now();
    return Contended{};
  }

  // Nothing may throw until the writer knows the entry, because only then can it be removed.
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
  busy_.reset();
  wait_.end();
  writer_.retire_acquisition_id();
  is_in_record_ = false;
}

void Contender::dequeue_async() noexcept {
  const bool has_response = prefetched_ && !prefetched_->error;
  bool may_be_there = is_in_record_ || writer_.may_have_stored();

  // A prefetch whose `add` has failed has usually left nothing.
  if (has_response && !prefetched_->response.snapshot.matches_sent_value) {
    try {
      const auto record = parse_record(prefetched_->response.snapshot.lock);
      may_be_there = record && record->includes(writer_.acquisition_id());
    } catch (const std::exception&) {  // no memory: removing a missing entry does no harm
    }
  }

  if (may_be_there) {
    schedule_removal(routed_lock(), writer_.acquisition_id(),
                     is_in_record_ || has_response ? WasStored::yes : WasStored::maybe);
  }
  forget();
}

void Contender::shorten_unconfirmed_grants() noexcept {
  if (!busy_) return;
  try {
    auto [record, cas] = *std::exchange(busy_, std::nullopt);
    shorten_unconfirmed(routed_lock().server(), spec().key, std::move(record), cas);
  } catch (const std::exception&) {  // no answer, so the acquire must not wait for another one
    dequeue_async();
  }
}

std::optional<QueueEntry> Contender::detach_queue_entry() noexcept {
  // The next thread would not know of the writes that may still arrive.
  if (!is_in_record_ || writer_.unacked_writes() > 0) return std::nullopt;
  QueueEntry queue_entry{routed_lock(), writer_.take_acquisition_id()};
  forget();
  return queue_entry;
}

void Contender::adopt_queue_entry(std::string acquisition_id) {
  forget();
  // No entry has this END, so a grant is always confirmed by a write of this acquire.
  writer_.take_over(std::move(acquisition_id), {.end = std::numeric_limits<std::int64_t>::max()});
  is_in_record_ = true;
  (void)wait_.begin(writer_.acquisition_id());
}

// After a restart of memcached (PROTOCOL.md, "Rules of restarts")

/// The acquire must have no entry during the restart guard or the pause. A holder from before would
/// take it for a new holder, and give its lock up. A flush shows only after the entry was written,
/// so its removal comes before all other requests, even if the guard then proves to be open.
///
/// A server that shows a new epoch in each round keeps no item at all, because its memory is full.
std::optional<Contender::BlockedByGuard> Contender::find_guard(Response& response) {
  for (int tries = 0; tries < max_tries; ++tries) {
    const bool has_queue_gone = is_in_record_ && !response.snapshot.lock;  // which may mean a flush
    if (has_queue_gone && !response.snapshot.includes_metadata)
      response = writer_.read_with_metadata();

    // The usual case: the server still has the memory for which the guard was found open.
    const Snapshot& snapshot = response.snapshot;
    const bool is_new_generation = may_be_guarded(snapshot);
    if (!is_new_generation && snapshot.incarnation == writer_.admitted_generation().incarnation)
      return std::nullopt;

    if (is_new_generation) withdraw(response);
    const Admission now = routed_lock().admit(snapshot, guard_);
    if (!now.is_admitted) {
      if (!snapshot.lock) forget();
      dequeue_async();  // the server may have kept its memory
      return BlockedByGuard{now.retry_at, now.is_restart_pause};
    }

    writer_.set_admitted_generation(now.cache_generation);
    if (!is_new_generation) return std::nullopt;
    response = writer_.read_with_metadata();
  }
  raise_out_of_memory(routed_lock().server(), spec().key);
}

bool Contender::may_be_guarded(const Snapshot& snapshot) const {
  return guard_ != RestartGuard::off && snapshot.includes_metadata &&
         !writer_.admitted_generation().is_proven_by(snapshot);
}

void Contender::withdraw(Response& response) {
  is_in_record_ = false;  // after an error, the entry must not be kept
  if (const std::optional<Item>& item = response.snapshot.lock) {
    if (Record found = read(response); found.includes(writer_.acquisition_id()))
      remove_entry(routed_lock().server(), spec().key, writer_.acquisition_id(), found, item->cas);
  }
  new_acquisition_id();
}

// While the server list changes (PROTOCOL.md, "Rules of a move")

bool Contender::withdraw_if_same_server(const Record& found, const Snapshot& snapshot) {
  // A waiter learns of a move here, because it has no grant to check.
  Server& server = routed_lock().server();
  const bool has_metadata_changed =
      snapshot.includes_metadata &&
      !spec().cluster->is_metadata_current(server, snapshot.metadata, snapshot.incarnation, {});
  if (has_metadata_changed) (void)routed_lock().admit(snapshot, RestartGuard::off);
  if (!home_servers_.is_first(snapshot.metadata)) return false;

  if (!found.includes(writer_.acquisition_id())) forget();
  dequeue_async();
  return true;
}

/// Clients of both lists must meet in one record, so a key needs its old and its new home server.
Contender::Attempt Contender::check_other_home(Granted&& granted, const Admission& now,
                                               const Placement& placement) {
  // This is the second home, and the key is held at the first.
  if (const auto& first = home_servers_.first()) {
    const bool is_same = first->metadata().id == now.metadata->id;
    if (!is_same && !home_servers_.is_second_outdated({now.metadata, {}}))
      return std::move(granted);
    granted.remove_now();
    if (is_same) return SameServer{};
    return OtherHomeFirst{};
  }

  // Clients lock at the old list's server first, because fencing tokens must come from the new
  // list's server. Mutual exclusion does not depend on this order.
  const bool came_too_early = !placement.includes_this_server &&
                              spec().cluster->precedes(now.metadata->list, routed_lock().server(),
                                                       routed_lock().membership());
  const bool is_out_of_order =
      placement.includes_this_server || placement.next_home != nullptr || came_too_early;
  if (placement.current_home != nullptr && is_out_of_order) {
    granted.remove_now();
    return OtherHomeFirst{placement.current_home};
  }

  if (placement.includes_this_server)
    return HeldAtOneHome{
        .first = std::move(granted), .other = placement.next_home, .floor = now.metadata->floor};
  return HeldAtOneHome{
      .first = std::move(granted), .other = placement.current_home, .is_left_over = true};
}

// An owner that several processes share (OwnerId::named())

std::optional<Response> Contender::join_named_owner(const Record& found, const Snapshot& snapshot) {
  const Entry& own = *found.find(writer_.acquisition_id());
  if (!own.fence) return propose_fencing_token(snapshot);

  // The owner holds the lock now, so other reservations for it are removed.
  std::string log_ops;
  for (const Entry& one : std::span(found.entries).first(found.holders())) {
    const bool is_its_own = one.owner() == own.owner() && one.capacity == own.capacity;
    if (one.reserved && is_its_own) append_removal_op(log_ops, one.acquisition_id, one.count);
  }
  if (log_ops.empty()) return std::nullopt;
  return writer_.append(std::move(log_ops));
}

/// All members use the first token that one of them writes (PROTOCOL.md, "Rules of fencing
/// tokens").
std::optional<Response> Contender::propose_fencing_token(const Snapshot& snapshot) {
  if (!snapshot.includes_metadata) return writer_.read_with_metadata();
  const Admission now = routed_lock().admit(snapshot, RestartGuard::off);
  if (now.cache_generation.incarnation != snapshot.incarnation) {
    throw Unavailable(fmt::format("{} was restarted while a command was in flight; try again",
                                  routed_lock().server().name()),
                      spec().key.text(), routed_lock().server().name());
  }

  // If the lock must be held at another server too, the fencing token comes from there.
  const auto& versioned = snapshot.metadata;
  if (versioned && (home_servers_.needs_other_server(*versioned) ||
                    home_servers_.is_second_outdated(*versioned)))
    return std::nullopt;

  std::string log_op;
  append_fence_op(
      log_op, writer_.acquisition_id(),
      home_servers_.inherited_token_or({home_servers_.fencing_epoch(now), snapshot.lock->cas.id}));
  return writer_.append(std::move(log_op));
}

// The keys of a set, which share their first round trip

bool Contender::prefetch(Server& server, std::span<Contender* const> all) noexcept {
  bool has_response = true;
  for_each_chunk(all, Server::max_locks, [&](std::span<Contender* const> part) {
    try {
      prefetch_in_one_request(server, part);
    } catch (...) {
      has_response = false;
      for (Contender* one : part)
        one->prefetched_ = Prefetched{{}, current_error_for(one->spec().key)};
    }
  });
  return has_response;
}

void Contender::prefetch_in_one_request(Server& server, std::span<Contender* const> all) {
  std::vector<Contender*> senders;
  std::vector<Server::Write> requests;
  for (Contender* one : all) {
    const LockSpec& spec = one->spec();
    const Admission before =
        spec.cluster->prepare(server, spec.key, spec.options.timeout, one->guard_);
    if (!before.is_admitted || one->is_in_record_) continue;

    one->writer_.set_admitted_generation(before.cache_generation);
    one->writer_.set_lease(one->routed_lock().first_lease());
    if (one->writer_.acquisition_id().empty()) one->writer_.new_acquisition_id();
    requests.push_back(one->writer_.prepare_add());
    senders.push_back(one);
  }
  send_first_requests(server, senders, requests);
  replace_released(server, senders);

  // After a restart, entries must leave at once: see find_guard(). Most keys would reach that only
  // after the first key has set the server up again.
  std::erase_if(senders, [](const Contender* one) {
    return !one->may_be_guarded(one->prefetched_->response.snapshot);
  });
  release_prefetched(server, senders);
}

Response Contender::take_prefetched_response() {
  Prefetched prefetched = *std::exchange(prefetched_, std::nullopt);
  if (prefetched.error) std::rethrow_exception(prefetched.error);
  return std::move(prefetched.response);
}

/// After a stall, the background may not have removed those entries yet. Each acquire would remove
/// one by itself, in two round trips.
void Contender::replace_released(Server& server, std::span<Contender* const> all) {
  std::vector<Contender*> senders;
  std::vector<Server::Write> requests;
  for (Contender* one : all) {
    const Snapshot& snapshot = one->prefetched_->response.snapshot;
    const auto record = snapshot.matches_sent_value ? std::nullopt : parse_record(snapshot.lock);
    const bool has_one_entry = record && record->entries.size() == 1;
    if (!has_one_entry || !was_released(record->entries.front().acquisition_id)) continue;

    Server::Write& request = requests.emplace_back(one->writer_.prepare_add());
    request.command = Server::Command::cas;
    request.cas = snapshot.lock->cas;
    senders.push_back(one);
  }
  send_first_requests(server, senders, requests);
}

void Contender::send_first_requests(Server& server, std::span<Contender* const> senders,
                                    std::span<const Server::Write> requests) {
  if (requests.empty()) return;
  const auto sent_at = Clock::now();
  std::vector<Snapshot> found = server.write_and_read_all(requests);
  for (std::size_t at = 0; at < senders.size(); ++at) {
    senders[at]->prefetched_ =
        Prefetched{senders[at]->writer_.accept_add(std::move(found[at]), sent_at), nullptr};
  }
}

void Contender::release_prefetched(Server& server, std::span<Contender* const> all) noexcept {
  try {
    std::vector<Contender*> alone;
    std::vector<Server::Write> requests;
    for (Contender* one : all) {
      if (!one->prefetched_ || !one->prefetched_->response.snapshot.matches_sent_value) continue;
      alone.push_back(one);
      requests.push_back({.key = &one->spec().key,
                          .command = Server::Command::remove,
                          .cas = one->prefetched_->response.snapshot.lock->cas});
    }
    std::vector<Snapshot> found;
    if (!requests.empty()) found = server.write_and_read_all(requests);
    for (std::size_t at = 0; at < alone.size(); ++at) {
      const auto record = parse_record(found[at].lock);
      if (record && record->includes(alone[at]->writer_.acquisition_id())) continue;
      alone[at]->forget();
      LocalQueue::wake(alone[at]->spec());
    }
  } catch (const std::exception&) {  // dequeue_async() removes them
  }
  for (Contender* one : all) one->dequeue_async();
}

void remove_queue_entry(const QueueEntry& queue_entry) noexcept {
  Server& server = queue_entry.lock.server();
  const Key& key = queue_entry.lock->key;
  try {
    remove_entry(server, key, queue_entry.acquisition_id, server.read_lock(key));
  } catch (const std::exception&) {  // also if there is no memory
    schedule_removal(queue_entry.lock, queue_entry.acquisition_id);
  }
}

std::optional<Granted> acquire_at_second_home(RoutedLock lock, std::string label, HomeServer first,
                                              InheritedToken fence, milliseconds lease) {
  OwnerId owner = lock->options.owner;
  Contender second(
      {std::move(lock), std::move(owner), std::move(label), lease}, [] {}, WaitMode::no_wait);
  second.home_servers().set_first(std::move(first), 0, fence);
  second.skip_restart_guard();
  auto result = second.try_acquire({.until = Contender::do_not_queue});
  auto* const granted = std::get_if<Granted>(&result);
  return granted != nullptr ? std::optional(std::move(*granted)) : std::nullopt;
}

}  // namespace memcachedlock::detail
