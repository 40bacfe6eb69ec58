#include "majority_lease.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <exception>
#include <utility>

#include "../acquire/single_acquire.hpp"
#include "../base/event_buffer.hpp"
#include "../lease/single_lease.hpp"
#include "memcachedlock/detail/fence.hpp"
#include "memcachedlock/detail/messages/mixed_locks.hpp"
#include "memcachedlock/error.hpp"
#include "repair_permit.hpp"

namespace memcachedlock::detail {

using std::chrono::milliseconds;

namespace {

constexpr milliseconds replica_check_interval{500};

void remove_all_async(const Replicas& replicas) noexcept {
  for (const auto& replica : replicas) {
    if (replica) replica->remove_async();
  }
}

KeyLease::RenewalError first_renewal_error(const Replicas& replicas) {
  for (const auto& replica : replicas) {
    if (auto error = replica ? replica->renewal_error() : nullptr) return error;
  }
  return nullptr;
}

/// Returns the time until which the leases at two of the three servers remain valid.
Clock::time_point quorum_valid_until(const Replicas& replicas) {
  std::array<Clock::time_point, max_replicas> expiry_times{};
  std::ranges::transform(replicas, expiry_times.begin(), [](const auto& replica) {
    return is_replica_held(replica) ? replica->valid_until() : Clock::time_point{};
  });
  return end_of_quorum(expiry_times);
}

}  // namespace

/// Acquires the key at the third server for a client that already holds the other two, so that the
/// lock survives a further server failure.
///
/// A restarted server's replica is acquired without the restart guard, before a waiting client can
/// take it. However, it counts toward the quorum only once all leases granted before the restart
/// have expired.
class MajorityLease::Repair final : public BackgroundOperation {
 public:
  Repair(std::shared_ptr<MajorityLease> lease, std::size_t rank, WaitContext wait)
      : lease_(std::move(lease)),
        rank_(rank),
        spec_(lease_->spec().replica(rank, RestartGuard::off)),
        wait_(std::move(wait)) {}

  [[nodiscard]] NextStep first_step() const override { return NextStep::now_at(server()); }

  std::optional<NextStep> step(bool /*cancelled*/) override {
    const EventBuffer buffer;
    // While the server is failing, one probe tests it on behalf of all repairs.
    const ProbingScope scope(spec_->cluster, CallerKind::spare);
    try {
      if (!lease_->is_held()) return give_up();
      const RepairPermit permit(server(), wait_.wake);
      if (!permit.is_granted() && may_be_delayed()) return NextStep{*delay_end_, &server()};
      delay_end_.reset();
      if (!is_replica_held(replica_)) {
        if (!acquire_) acquire_.emplace(spec_, owner_, wait_);
        if (const auto next_step = acquire_->step(/*cancelled=*/false)) return next_step;
        replica_ = std::static_pointer_cast<SingleLease>(acquire_->result().lease);
        acquire_.reset();
        replica_->renewal_policy().lengthen(lease_->renewal_policy().length());
      }
      replica_->follow_renewal_of(*lease_);
      const Admission admission =
          spec_->cluster->coordination().prepare(replica_->routed_lock().server(), spec_->key,
                                                 spec_->options.timeout, RestartGuard::strict);
      if (admission.is_admitted) {
        if (!lease_->add(rank_, replica_)) return give_up();
        // A hold may have begun or ended while the lease did not know of this replica.
        replica_->follow_renewal_of(*lease_);
        return std::nullopt;
      }
    } catch (const SlotsDiffer&) {
      // An ordinary lock uses only the first server, so our quorum does not exclude its holder.
      lease_->known_loss_cause = mixed_locks_advice;
      lease_->mark_lost();
      return give_up();
    } catch (const std::exception&) {
      // A request failed or memory ran out, so retry after `replica_check_interval`.
      acquire_.reset();
    }
    lease_->repair_awaited_until_[rank_].store({});
    return NextStep{Clock::now() + replica_check_interval, &server()};
  }

  void abandon() noexcept override {
    acquire_.reset();
    if (replica_) replica_->remove_async();
  }
  void finish_at_exit() override { abandon(); }
  void report(std::exception_ptr /*error*/) override {}

 private:
  [[nodiscard]] Server& server() const {
    if (acquire_) return acquire_->server();
    return is_replica_held(replica_) ? replica_->routed_lock().server()
                                     : RoutedLock(spec_).server();
  }
  /// A distant server completes few repairs per second within the limit, and a longer delay would
  /// let the failure of another server take the lock.
  bool may_be_delayed() {
    if (!delay_end_) delay_end_ = Clock::now() + replica_check_interval;
    return Clock::now() < *delay_end_;
  }
  std::optional<NextStep> give_up() noexcept {
    abandon();
    return std::nullopt;
  }

  const std::shared_ptr<MajorityLease> lease_;
  const std::size_t rank_;
  const SharedSpec spec_;
  const OwnerId owner_ = OwnerId::this_thread();
  WaitContext wait_;
  std::optional<SingleAcquire> acquire_;
  std::shared_ptr<SingleLease> replica_;
  std::optional<Clock::time_point> delay_end_;  // Set while the repair waits for a permit.
};

MajorityLease::MajorityLease(const RoutedLock& lock, Replicas replicas)
    : KeyLease(lock, lock->options.timeout, /*is_unverified=*/false),
      replicas_(std::move(replicas)) {
  for (std::size_t rank = 0; rank < max_replicas; ++rank) {
    if (is_replica_held(replicas_[rank]))
      fencing_tokens_[rank] = replicas_[rank]->single_fencing_token();
  }
}

FencingToken MajorityLease::single_fencing_token() const {
  const std::string& key = spec().key.text();
  throw InvalidKey(fmt::format("\"{}\" has a separate fencing token on each server: pass the lease "
                               "to fence(), or use fencing_tokens()",
                               key),
                   key);
}

std::map<std::string, FencingToken> MajorityLease::fencing_tokens() const {
  std::map<std::string, FencingToken> tokens;
  const std::array<std::string, max_replicas> names = token_names(spec().key.given());
  for (std::size_t rank = 0; rank < max_replicas; ++rank)
    tokens.emplace(names[rank], fencing_tokens_[rank]);
  return tokens;
}

Clock::time_point MajorityLease::valid_until() const {
  const MutexLock lock(mutex_);
  const auto until = quorum_valid_until(replicas_);
  latest_reported_expiry_ = std::max(latest_reported_expiry_, until);
  return until;
}

/// With automatic renewal, the allowance covers one round trip to a slow second server, because an
/// extension would wait for that server again while the key is locked at the fast one. The lease
/// must be long in comparison, or a first renewal that has to connect could come too late.
Clock::duration MajorityLease::round_trip_allowance() const {
  const RenewalPolicy& policy = renewal_policy();
  const Clock::duration max_slow_round_trip =
      policy.has_auto_renewal() ? policy.length() / 20 : milliseconds(0);
  std::optional<Clock::duration> allowance;
  for (const auto& replica : replicas()) {
    if (!replica) continue;
    if (!allowance) allowance = replica->round_trip_allowance();
    const Clock::duration round_trip = replica->routed_lock().server().round_trips().last();
    allowance = std::max(*allowance, std::min(round_trip, max_slow_round_trip));
  }
  return allowance.value_or(Clock::duration{});
}

Replicas MajorityLease::replicas() const {
  const MutexLock lock(mutex_);
  return replicas_;
}

void MajorityLease::start_renewal() {
  if (state() != State::held || is_inherited()) return;
  for (const auto& replica : replicas()) {
    if (replica) replica->follow_renewal_of(*this);
  }
  start_watchdog();
}

/// Any renewal may find that one server has lost the key, so the watchdog checks regularly that a
/// majority remains, rather than only when the lease is about to expire.
Clock::time_point MajorityLease::next_watchdog_check() const {
  const auto now = Clock::now();
  return std::min(now + std::min(renewal_policy().current_length() / 12, replica_check_interval),
                  loss_deadline());
}

std::optional<Clock::time_point> MajorityLease::on_watchdog_check() {
  if (const Replicas current = replicas(); current != Replicas{})
    set_renewal_error(first_renewal_error(current));
  if (state() == State::held) {
    if (renewal_policy().has_auto_renewal() && Clock::now() < renewal_policy().limit())
      start_repairs();
    return next_watchdog_check();
  }
  cancel_repairs();
  for (const auto& replica : replicas()) {
    if (replica) replica->entries().stop_renewal();
  }
  // The lease is lost, but keep the key locked at the remaining servers until the latest expiry
  // that valid_until() has reported, because the holder may still be working until then.
  Replicas remaining_replicas;
  {
    const MutexLock lock(mutex_);
    if (replicas_ != remaining_replicas && Clock::now() < latest_reported_expiry_)
      return latest_reported_expiry_;
    remaining_replicas.swap(replicas_);
  }
  remove_all_async(remaining_replicas);
  return std::nullopt;
}

/// Returns whether to acquire the replica `rank` now. A replica that was never held is acquired at
/// once. One that was lost may have been force-released by an operator, together with the whole
/// lock, and must then not be acquired again. So wait until the other replicas have had time to
/// renew, because their renewals would detect a forced release.
bool MajorityLease::needs_repair(std::size_t rank) {
  const MutexLock lock(mutex_);
  if (!repair_drivers_[rank].expired() || is_replica_held(replicas_[rank])) return false;
  const auto now = Clock::now();
  if (replica_missing_since_[rank] == Clock::time_point{}) replica_missing_since_[rank] = now;
  return !replicas_[rank] || now >= replica_missing_since_[rank] + renewal_policy().length() / 3 +
                                        replica_check_interval;
}

/// Sets up each AsyncDriver without holding `mutex_`. A running repair locks `mutex_` while it
/// holds its driver's mutex, so locking them in the opposite order here could deadlock.
void MajorityLease::start_repairs() {
  for (std::size_t rank = 0; rank < max_replicas; ++rank) {
    if (!needs_repair(rank)) continue;
    const auto driver = std::make_shared<AsyncDriver>();
    driver->drive(std::make_unique<Repair>(std::shared_ptr<MajorityLease>(shared_from_this(), this),
                                           rank, driver->wait(std::nullopt)));
    {
      const MutexLock lock(mutex_);
      if (state() != State::held || !repair_drivers_[rank].expired() ||
          is_replica_held(replicas_[rank]))
        continue;
      repair_drivers_[rank] = driver;
      repair_awaited_until_[rank].store(Clock::now() + spec().cluster->options().operation_timeout);
    }
    driver->start();
  }
}

void MajorityLease::cancel_repairs() noexcept {
  std::array<std::weak_ptr<AsyncDriver>, max_replicas> repair_drivers;
  {
    const MutexLock lock(mutex_);
    repair_drivers.swap(repair_drivers_);
  }
  for (const auto& repair : repair_drivers) {
    if (const auto driver = repair.lock()) driver->cancel();
  }
}

bool MajorityLease::add(std::size_t rank, const std::shared_ptr<SingleLease>& replica) {
  const MutexLock lock(mutex_);
  const auto until = quorum_valid_until(replicas_);
  if (state() != State::held || Clock::now() >= until) return false;
  replicas_[rank] = replica;
  replica_missing_since_[rank] = {};
  return true;
}

Replicas MajorityLease::begin_extension(ExtendReason reason) {
  if (!is_held()) return {};
  // Acquire any missing replica now, so that the next extension can succeed even if a server fails.
  if (reason == ExtendReason::by_caller) start_repairs();
  return replicas();
}

KeyLease::Substitute MajorityLease::substitute_for(const Server& failed) const {
  const MutexLock lock(mutex_);
  std::size_t held_count = 0;
  std::size_t repair_count = 0;
  for (std::size_t rank = 0; rank < max_replicas; ++rank) {
    if (is_replica_held(replicas_[rank])) {
      if (&replicas_[rank]->routed_lock().server() != &failed) ++held_count;
    } else if (!repair_drivers_[rank].expired() &&
               Clock::now() < repair_awaited_until_[rank].load()) {
      ++repair_count;
    }
  }
  if (held_count >= spec().quorum_size()) return Substitute::held;
  return repair_count > 0 ? Substitute::being_acquired : Substitute::none;
}

Replicas MajorityLease::end_and_take_replicas() noexcept {
  state_.store(State::ended);
  Replicas detached_replicas;
  {
    const MutexLock lock(mutex_);
    detached_replicas.swap(replicas_);
  }
  cancel_repairs();
  stop_watchdog();
  return detached_replicas;
}

Replicas MajorityLease::begin_release() noexcept {
  was_held_at_release_ = is_held();
  Replicas detached_replicas = end_and_take_replicas();
  for (auto& replica : detached_replicas) {
    if (was_held_at_release_ && is_replica_held(replica)) {
      replica->set_at_least_end(at_least_end());
    } else if (replica) {
      // Remove this replica in the background, because its server may be down.
      std::exchange(replica, nullptr)->remove_async();
    }
  }
  return detached_replicas;
}

/// The release still succeeds if the key was lost at only one server. That server is assumed to
/// have restarted, and a restarted server does not count toward another client's majority until
/// earlier leases have expired.
Release MajorityLease::end_release(const ReplicaOutcomes& outcomes) noexcept {
  const auto count = [&](Release outcome) { return std::ranges::count(outcomes, outcome); };
  if (!was_held_at_release_ || count(Release::lost) > count(Release::released)) {
    announce_loss();
    return Release::lost;
  }
  const Release outcome =
      count(Release::unavailable) > 1 ? Release::unavailable : Release::released;
  notify_released(outcome);
  return outcome;
}

void MajorityLease::remove_async() noexcept {
  if (!is_inherited()) remove_all_async(end_and_take_replicas());
}

}  // namespace memcachedlock::detail
