#include "joint_acquire.hpp"

#include <algorithm>
#include <cassert>
#include <chrono>
#include <utility>

#include "../entry/cleanup_queue.hpp"
#include "../entry/named_owner.hpp"
#include "../entry/renewal_threads.hpp"
#include "../platform/process.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

// The maximum number of times that server list changes may redirect one attempt.
constexpr int max_redirects = 8;

// The longest pause between two attempts at the second server, while the key is held at the first.
constexpr milliseconds max_second_server_pause{100};

}  // namespace

HandedOffLock::~HandedOffLock() {
  if (handoff_) {
    schedule_removal(RoutedLock(spec_, *handoff_->server), handoff_->acquisition_id,
                     WasStored::yes);
  }
}

Handoff HandedOffLock::take() noexcept {
  assert(handoff_);
  return *std::exchange(handoff_, std::nullopt);
}

JointAcquire::JointAcquire(SharedSpec spec, OwnerId owner, const WaitContext& wait)
    : lock_(std::move(spec)), owner_(std::move(owner)), wait_(wait) {}

LockRequest JointAcquire::lock_request() const {
  return {lock_, owner_, wait_.mode == WaitMode::event_loop ? wait_.thread_label : thread_label()};
}

Contender& JointAcquire::contender() {
  if (!contender_) {
    contender_.emplace(lock_request(), wait_.wake, wait_.mode);
  }
  return *contender_;
}

JointAcquire::Result JointAcquire::try_acquire(Contender::QueueJoinPolicy join_policy,
                                               HandedOffLock* handed_off) {
  try {
    return try_acquire_at_all_servers(join_policy, handed_off);
  } catch (const Unavailable&) {
    // The server is unreachable, but a server list change may have moved the key elsewhere. Refresh
    // the list, and retry in two cases: the list has changed, or it is unchanged but assigns the
    // key to another server. The second case arises when an outdated redirect sent this acquire to
    // the unreachable server.
    Cluster& cluster = *lock_->cluster;
    const bool has_server_list_changed =
        cluster.coordination().check_for_list_change(server(), lock_->key) ||
        !lock_.is_server_list_unchanged();
    if (!has_server_list_changed && cluster.membership().is_assigned_server(server(), lock_->key))
      throw;

    release_at_first_server();
    restart_at_server(nullptr);
    return try_acquire_at_all_servers(join_policy, nullptr);
  }
}

JointAcquire::Result JointAcquire::try_acquire_at_all_servers(
    Contender::QueueJoinPolicy join_policy, HandedOffLock* handed_off) {
  if (handed_off != nullptr && &handed_off->server() != &lock_.server())
    restart_at_server(&handed_off->server());
  for (int redirect_count = 0; redirect_count < max_redirects; ++redirect_count) {
    auto result = first_server_grant_ ? try_acquire_at_second_server()
                                      : try_acquire_at_first_server(
                                            join_policy, std::exchange(handed_off, nullptr));
    if (result) return *std::move(result);
    if (wait_.mode == WaitMode::event_loop) return RetryNow{};
  }
  return Busy{milliseconds(10)};  // The server list keeps changing, so back off.
}

std::optional<JointAcquire::Result> JointAcquire::try_acquire_at_first_server(
    Contender::QueueJoinPolicy join_policy, HandedOffLock* handed_off) {
  const bool is_pinned_to_server =
      handed_off != nullptr || has_prefetched_response() || is_queued();
  if (!is_pinned_to_server && !lock_.is_server_list_unchanged()) restart_at_server(nullptr);
  // Create the contender before calling take(). If contender() threw after take(), nobody would
  // release the handed-off lock.
  Contender& first = contender();
  if (lock_->options.renew && !first.entry().has_prefetch_failed()) prepare_renewal(lock_);
  return handle_first_server_result(handed_off != nullptr ? first.accept_handoff(handed_off->take())
                                                          : first.try_acquire(join_policy));
}

std::optional<JointAcquire::Result> JointAcquire::handle_first_server_result(
    AttemptResult attempt) {
  if (auto* const granted = std::get_if<Granted>(&attempt))
    return Acquired{std::move(*granted), {}};
  if (auto* const contended = std::get_if<Contended>(&attempt)) {
    return std::move(*contended);
  }
  if (const auto* const blocked_by_guard = std::get_if<BlockedByGuard>(&attempt))
    return *blocked_by_guard;
  if (const auto* const delay = std::get_if<JoinDelay>(&attempt)) return *delay;
  if (auto* const needs_second_server = std::get_if<NeedsSecondServer>(&attempt)) {
    first_server_grant_ = std::move(*needs_second_server);
  } else if (const auto* const redirect = std::get_if<NeedsOtherServerFirst>(&attempt)) {
    restart_at_server(redirect->where);
  }
  return std::nullopt;
}

/// Tries to acquire the key at the second of its two servers. If another client holds it there, the
/// caller retries after a pause. Nobody renews the lease at the first server meanwhile, so the
/// acquire starts over once two thirds of that lease have passed.
std::optional<JointAcquire::Result> JointAcquire::try_acquire_at_second_server() {
  assert(first_server_grant_ && first_server_grant_->other != nullptr);
  Server& second_server = *first_server_grant_->other;
  if (Clock::now() >=
      first_server_grant_->first.lease.started + first_server_grant_->first.lease.length * 2 / 3) {
    release_at_first_server();
    restart_at_server(nullptr);
    return std::nullopt;
  }

  LockRequest second = lock_request();
  second.lock = RoutedLock(lock_.spec(), second_server);
  Contender contender(std::move(second), [] {}, WaitMode::no_wait);
  // A named owner should have the same fencing token at both servers, so the token from the first
  // server is sent to the second. No token is sent if the server list change is already complete,
  // because the first server is then obsolete and its token may belong to a holder whose lease has
  // expired.
  const FencingToken first_server_token = first_server_grant_->is_first_server_obsolete
                                              ? FencingToken{}
                                              : first_server_grant_->first.named_owner_token();
  contender.home_servers().set_first_server(
      first_server_grant_->first.home, first_server_grant_->floor,
      {first_server_token, first_server_grant_->first.lease.end()});
  return handle_second_server_result(contender.try_acquire({.until = Contender::do_not_queue}));
}

std::optional<JointAcquire::Result> JointAcquire::handle_second_server_result(
    AttemptResult attempt) {
  auto* const granted = std::get_if<Granted>(&attempt);
  if (granted != nullptr && !granted->needs_no_other_server &&
      !copy_token_to_first_server(first_server_grant_->first, *granted)) {
    granted->remove_now();
    release_at_first_server();
    restart_at_server(nullptr);
    return std::nullopt;
  }

  // The lease at the first server must still be valid when the second server grants the lock.
  // Otherwise another client may have held the key between the two leases.
  if (granted != nullptr || std::holds_alternative<SameServer>(attempt)) {
    if (first_server_grant_->first.is_nearly_expired()) {
      if (granted != nullptr) granted->remove_async();
      return Busy{{}};  // The next attempt starts over at the first server.
    }
    Acquired acquired{std::move(first_server_grant_->first), {}};
    if (granted != nullptr) acquired.second = std::move(*granted);
    first_server_grant_.reset();
    return acquired;
  }

  const bool is_held_by_other = std::holds_alternative<Contended>(attempt);
  const bool may_wait = wait_.mode != WaitMode::no_wait;
  if (is_held_by_other && may_wait && !first_server_grant_->is_first_server_obsolete) {
    const auto time_since_first_grant = Clock::now() - first_server_grant_->first.lease.started;
    return Busy{std::clamp<Clock::duration>(time_since_first_grant / 4, milliseconds(1),
                                            max_second_server_pause)};
  }

  Server& second_server = *first_server_grant_->other;
  release_at_first_server();
  if (const auto* const blocked_by_guard = std::get_if<BlockedByGuard>(&attempt))
    return *blocked_by_guard;
  if (!is_held_by_other) {
    // The server list has changed again, so start over with the current list.
    restart_at_server(nullptr);
    return std::nullopt;
  }

  // Another client holds the key at the second server. An acquire that may wait reaches this point
  // only if the server list change is complete. The second server is then the key's only server, so
  // the acquire switches to it and waits in the queue there.
  if (may_wait) restart_at_server(&second_server);
  return Busy{{}};
}

void JointAcquire::restart_at_server(Server* new_server) {
  dequeue_async();
  contender_.reset();
  lock_ = new_server != nullptr ? RoutedLock(lock_.spec(), *new_server) : RoutedLock(lock_.spec());
}

std::optional<QueueEntry> JointAcquire::detach_queue_entry() noexcept {
  return contender_ ? contender_->entry().detach_queue_entry() : std::nullopt;
}

/// Takes over the position in the lock's queue in memcached from a thread of this process that has
/// stopped waiting. A position at a different server or for a different lock mode is useless to
/// this acquire, so it is removed.
void JointAcquire::adopt_queue_entry(QueueEntry queue_entry) {
  if (queue_entry.is_usable_for(lock_)) {
    contender().entry().adopt_queue_entry(std::move(queue_entry.acquisition_id));
  } else {
    schedule_removal(queue_entry.lock, queue_entry.acquisition_id, WasStored::yes);
  }
}

void JointAcquire::release_at_first_server() noexcept {
  if (!first_server_grant_) return;
  first_server_grant_->first.remove_async();
  first_server_grant_.reset();
  contender_.reset();
}

void JointAcquire::dequeue_async() noexcept {
  if (contender_) contender_->entry().dequeue_async();
}

void JointAcquire::forget() noexcept {
  if (contender_) contender_->entry().forget();
  contender_.reset();
  first_server_grant_.reset();
}

}  // namespace memcachedlock::detail
