#include "extension.hpp"

#include <algorithm>
#include <cassert>
#include <exception>
#include <set>
#include <string_view>
#include <utility>

namespace memcachedlock::detail {

namespace {

/// Adds the failed servers of a majority lock to `cause` if that is an outage.
std::exception_ptr quorum_error(std::span<const RenewalCall> replicas,
                                const std::exception_ptr& cause) noexcept try {
  std::set<std::string> failed_servers;
  for (const RenewalCall& call : replicas) {
    if (call.error) failed_servers.insert(call.replica->routed_lock().server().name());
  }
  try {
    std::rethrow_exception(cause);
  } catch (const Unavailable& error) {
    lost_quorum(failed_servers, error).throw_error(error.key());
  }
} catch (const std::exception&) {
  return std::current_exception();
}

[[noreturn]] void rethrow_with_scope(const std::exception_ptr& cause, std::string_view scope) try {
  std::rethrow_exception(cause);
} catch (Error& error) {
  add_scope_to_server_failure(error, scope);
  throw;
}

bool has_renewed_quorum(const KeyLease& lease, std::span<const RenewalCall> replicas) {
  return std::cmp_greater_equal(std::ranges::count(replicas, true, &RenewalCall::was_renewed),
                                lease.spec().quorum_size());
}

}  // namespace

Extension::Extension(KeyLeases leases, std::chrono::milliseconds length, ExtendReason reason)
    : ServerBatches(leases, [reason](KeyLease& lease) { return lease.begin_extension(reason); }),
      length_(length),
      reason_(reason),
      has_lease_for_every_key_(!std::ranges::contains(leases, nullptr)) {
  for (RenewalCall& call : calls()) call.length = length;
}

void Extension::send(std::span<RenewalCall> batch) noexcept {
  const RoutedLock& lock = batch.front().replica->routed_lock();

  // Choose the circuit breaker's rules for this batch. The breaker rejects the requests of
  // fail-open locks to a failing server early, because those locks can run without memcached.
  // However, an acquire may be extending a fail-open lease for a nested fail-closed lock, which
  // cannot proceed without the extension. Such a request follows the rules for majority locks
  // (CallerKind::quorum) instead.
  const bool must_reach_server =
      reason_ == ExtendReason::by_acquire && lock->caller() == CallerKind::fail_open;
  const ProbingScope breaker_scope(
      lock->cluster, must_reach_server ? CallerKind::quorum : caller_of(batch.front()));
  try {
    lock.throw_if_skipped();
  } catch (const std::exception&) {
    for (RenewalCall& call : batch) call.error = std::current_exception();
    return;
  }
  SingleLease::extend(batch);
}

std::optional<Clock::time_point> Extension::schedule_retry() {
  using Substitute = KeyLease::Substitute;
  std::set<const Server*> failed_servers;
  for (const RenewalCall& call : calls()) {
    if (call.error) failed_servers.insert(&call.replica->routed_lock().server());
  }
  if (failed_servers.size() != 1 || has_retried_) return std::nullopt;
  const Server& failed = **failed_servers.begin();

  // The wait takes at most half of a lease, so that the caller can still act on an error. It also
  // ends one network timeout after the repair began, so that repeated calls do not each wait.
  std::optional<Substitute> worst;
  auto shortest_lease = std::chrono::milliseconds::max();
  for_each_key([&](KeyLease& lease, std::span<const RenewalCall> replicas) {
    if (has_renewed_quorum(lease, replicas)) return;
    worst = std::min(worst.value_or(Substitute::held), lease.substitute_for(failed));
    shortest_lease = std::min(shortest_lease, lease.remaining());
  });

  if (worst == Substitute::held) {
    has_retried_ = true;
    create_calls([this](KeyLease& lease) { return lease.begin_extension(reason_); });
    for (RenewalCall& call : calls()) call.length = length_;
    return Clock::now();
  }
  constexpr std::chrono::milliseconds poll_interval{2};
  const auto now = Clock::now();
  if (worst != Substitute::being_acquired || now - began_at_ >= shortest_lease) return std::nullopt;
  return now + poll_interval;
}

bool Extension::finish() {
  bool is_any_key_lost = false;
  std::exception_ptr first_error;
  std::string_view scope;
  for_each_key([&](KeyLease& lease, std::span<const RenewalCall> replicas) {
    assert(replicas.size() <= (lease.spec().is_majority() ? max_replicas : 1));
    const auto failed_call = std::ranges::find_if(
        replicas, [](const RenewalCall& call) { return call.error != nullptr; });
    const bool has_quorum = has_renewed_quorum(lease, replicas);
    if (!has_quorum && failed_call == replicas.end()) lease.mark_lost();
    if (has_quorum) lease.renewal_policy().lengthen(replicas.front().length);
    const bool is_requested_by_application = reason_ == ExtendReason::by_caller;
    if (!lease.is_held()) {
      is_any_key_lost = true;
      // No warning is needed if the application learns of the loss from the result of its extend
      // call. A ZLock still needs the warning, because ZLock::run() discards that result.
      if (is_requested_by_application && lease.spec().type != LockType::zlock)
        lease.note_reported_loss();
      // Report the loss now only if the application requested the extension. An acquire that finds
      // the lease lost releases it, and that release reports the loss.
      if (is_requested_by_application && !lease.is_inherited() &&
          lease.state() == KeyLease::State::lost)
        lease.announce_loss();
    } else if (!has_quorum) {
      if (first_error) return;
      first_error = lease.spec().is_majority() ? quorum_error(replicas, failed_call->error)
                                               : failed_call->error;
      // An acquire adds the scope to its errors itself.
      if (is_requested_by_application) scope = lease.spec().options.scope;
    } else if (is_requested_by_application) {
      lease.restart_max_hold();
      lease.notify(lease.routed_lock(), {.kind = EventKind::extended});
    }
  });
  if (first_error && !is_any_key_lost) rethrow_with_scope(first_error, scope);
  return !is_any_key_lost && has_lease_for_every_key_;
}

/// Keep remaining() and Clock::now() in separate statements, because both read the clock. Within
/// one expression, the order of the two reads would depend on the compiler, so the same seed of the
/// deterministic simulator could produce different runs.
Clock::time_point next_extension_time(const KeyLease& lease) {
  constexpr std::chrono::milliseconds min_delay{5};
  const auto delay = std::max(lease.remaining() / 2, min_delay);
  return Clock::now() + delay;
}

}  // namespace memcachedlock::detail
