#include "workload/lease_checker.hpp"

#include <span>

#include "simulator/scheduler.hpp"
#include "simulator/trace.hpp"
#include "wire/record.hpp"

namespace workload {

using namespace std::chrono_literals;
using memcachedlock::RestartGuard;
using sim::in_seconds, sim::now, sim::Time;

namespace {

/// Returns the OWNER field of this owner's entries, provided that its name is short and printable.
std::string owner_field(const memcachedlock::OwnerId& owner) {
  std::string name = owner.name();
  std::ranges::replace(name, '@', '^');
  return owner.is_named() ? "n:" + name : "-";
}

std::string holder_id(std::string_view item, std::string_view host, std::string_view owner) {
  return fmt::format("{} {} {}", item, host, owner);
}

}  // namespace

void LeaseChecker::note_write(const std::string& item) {
  for (std::size_t at = 0; at < fleet_.size(); ++at) {
    const auto record = memcachedlock::detail::Record::parse(fleet_[at].get(item));
    if (!record) continue;
    for (const auto& entry : record->entries) {
      if (entry.confirmed) written_.try_emplace({entry.acquisition_id, entry.count}, now());
    }
    for (const auto& holder : std::span(record->entries).first(record->holders())) {
      const std::string_view host = holder.label().substr(0, holder.label().find(':'));
      last_held_[holder_id(item, host, holder.owner())] = now();
    }
  }
}

/// An entry counts only if its END and the item's EXPIRY last for `left` more. If it is bounded, so
/// must its LEASE_MS, from when it got its COUNT.
bool LeaseChecker::is_holder_at(const sim::Server& server, const std::string& item,
                                const Attempt& hold, Time left) const {
  const auto record = memcachedlock::detail::Record::parse(server.get(item));
  for (std::size_t at = 0; record && at < record->holders(); ++at) {
    const auto& entry = record->entries[at];
    if (!entry.label().starts_with(hold.host->name + ':')) continue;
    const auto written = written_.find({entry.acquisition_id, entry.count});
    if (left >= 1ms && entry.is_bounded() && written != written_.end() &&
        now() + left > written->second + hold.host->clock.true_length(entry.lease) + 1ms)
      continue;
    const std::chrono::seconds end(std::min(entry.end, record->expiry));
    if (left < 1ms || end == 0s) return true;  // 0: not known
    const Time lasts = end - std::chrono::seconds(server.counted({"time"}));
    if (left <= server.host().clock.true_length(lasts)) return true;
  }
  return false;
}

bool LeaseChecker::look(Attempt& hold, const memcachedlock::Lease& lease) {
  const Time asked = now();  // before the call, in which the thread may stall
  const Time until = asked + hold.host->clock.true_length(lease.remaining());
  if (until <= now()) {  // the lease is over or in its last millisecond, or the thread has stalled
    sim::sleep(lease.owns_lock() ? 100us : 0us);
    return lease.owns_lock() && look(hold, lease);
  }
  sim::note("holds {} until {:.6f}", key_name(hold.keys.front()), in_seconds(until));
  if (hold.is_overtaken) sim::fail("{} goes on after another holder", hold.host->name);
  if (until - hold.options.timeout * 1.01 > hold.displaced &&
      fleet_.memory_losses_since(hold.entered) == 1)
    sim::fail("{} has renewed its lease after a newcomer", hold.host->name);
  if (until > hold.renewable_until) sim::fail("{} holds beyond max_hold", hold.host->name);
  if (hold.promised == Time(0)) {
    for (const std::size_t key : hold.keys) admit(hold, key);
    const bool is_restarted = fleet_.next_memory_loss(hold.entered) != sim::never;
    const bool has_stalled = now() > asked + 1ms;
    if (until + 2ms < hold.owed && !is_restarted && !has_stalled)
      sim::fail("{} lacks {:.6f} s of its timeout", hold.host->name, in_seconds(hold.owed - until));
  }
  if (until < hold.promised + 2ms) return true;  // remaining() is rounded
  hold.promised = until;
  check_entries(hold);
  // An entry that is gone does not come back, so one look at the very end is enough.
  sim::at(until - 1us, [this, &hold, until] {
    if (!hold.is_released && hold.promised == until) check_entries(hold);
  });
  return true;
}

void LeaseChecker::check_alone(const Attempt& call) const {
  for (const Attempt& other : attempts_) {
    const bool is_running = !other.is_released && other.promised > now();
    if (is_running && &other != &call && other.has(call.keys.front()))
      sim::fail("a plain call of {} runs beside {}", call.host->name, other.host->name);
  }
}

void LeaseChecker::expect_kept(const Attempt& hold, Time until) const {
  if (until > now()) sim::at(until, [this, &hold] { check_entries(hold); });
}

/// Best-effort mode has no tokens that identify a lease. The lease outlives `earlier` if another
/// thread of the owner shares it, even if that thread's acquire has not returned yet.
bool LeaseChecker::may_share_lease(const Attempt& earlier, const Attempt& hold,
                                   std::size_t key) const {
  if (!hold.has_owner_of(earlier)) return false;
  if (!hold.is_best_effort) return hold.tokens == earlier.tokens;

  const auto is_acquiring_throughout = [&](const Attempt& other) {
    return other.host == hold.host && other.has(key) && other.has_owner_of(hold) &&
           other.asked <= earlier.ended && std::min(other.acquired, other.ended) >= hold.asked;
  };
  return hold.host == earlier.host &&
         (earlier.ended >= hold.asked || std::ranges::any_of(attempts_, is_acquiring_throughout));
}

/// Another thread of the owner can reenter a lease while its acquire is still extending it, or
/// while its asynchronous release has not begun. That thread then writes no entry of its own.
bool LeaseChecker::has_reentered_lease_of(const Attempt& other, const Attempt& hold,
                                          std::size_t key) const {
  if (other.host != hold.host || !other.has(key) || !other.has_owner_of(hold)) return false;
  const bool was_in_flight =
      !other.has_returned || std::min(other.acquired, other.ended) >= hold.asked;
  const bool is_lease_known = hold.entered < hold.asked;
  if (!was_in_flight || is_lease_known) return false;

  const auto held = last_held_.find(holder_id("memcachedlock:" + key_name(key), hold.host->name,
                                              owner_field(hold.options.owner)));
  return held != last_held_.end() && held->second >= other.asked && held->second < hold.asked;
}

void LeaseChecker::admit(Attempt& hold, std::size_t key) {
  for (const auto& [name, token] : hold.tokens) {
    if (hold.is_best_effort != (token == memcachedlock::FencingToken::unsupported()))
      sim::fail("the token of {} does not match the mode of {}", name, hold.host->name);
  }
  first_holds_.try_emplace({hold.host->number, key}, now());
  for (const Attempt* const earlier : holds_[key]) {
    if (may_share_lease(*earlier, hold, key))
      hold.entered = std::min(hold.entered, earlier->entered);
  }
  for (const Attempt& other : attempts_) {
    if (has_reentered_lease_of(other, hold, key))
      hold.entered = std::min(hold.entered, other.entered);
  }
  int slots_taken = 1;
  for (Attempt* const earlier : holds_[key]) {
    // The holder that comes second may have been granted the lock first.
    const bool is_excused =
        may_not_know_of(*earlier, hold, key) || may_not_know_of(hold, *earlier, key);
    if (!is_excused || earlier->acquired < hold.entered) check_tokens(*earlier, hold, key);
    if (is_excused && hold.excludes(*earlier) && leaves_a_trace(*earlier, hold, key))
      earlier->displaced = std::min(earlier->displaced, now());
    if (is_excused || earlier->is_released) continue;
    const bool is_restarted = fleet_.next_memory_loss(earlier->entered, key) != sim::never;
    const Time end = is_restarted ? earlier->promised : std::max(earlier->promised, earlier->owed);
    const bool is_running = end > now();
    if (!hold.excludes(*earlier)) {
      slots_taken += is_running ? 1 : 0;
    } else if (is_running) {
      sim::fail("two holders of {}: {}, and {} for {:.6f} s more", key_name(key), hold.host->name,
                earlier->host->name, in_seconds(end - now()));
    } else {
      earlier->is_overtaken = true;
    }
  }
  if (hold.options.slots > 1 && slots_taken > hold.options.slots) {
    sim::fail("{} has more holders than slots", key_name(key));
  }
  holds_[key].push_back(&hold);
}

/// Returns whether a restart or flush excuses `hold` as a second holder. That is the case if:
/// - either holder is a best-effort client;
/// - the restart guard of `hold` has expired, and was shorter than the earlier lease (a new
///   client's guard lasts for `restart_window`); or
/// - `hold` has no restart guard. With RestartGuard::known, that applies only to a new client whose
///   `restart_window` is no longer than the restart pause, and to runs with a server list change.
///
/// Nothing is excused in runs whose only faults are restarts and flushes.
bool LeaseChecker::may_not_know_of(const Attempt& earlier, const Attempt& hold,
                                   std::size_t key) const {
  const Time loss = fleet_.next_memory_loss(earlier.entered, key);
  if (loss > hold.acquired || plan_.weather == Weather::restarts) return false;
  if (hold.is_best_effort || earlier.is_best_effort) return true;
  const bool is_new_client = hold.options.restart_guard == RestartGuard::known &&
                             first_holds_.at({hold.host->number, key}) >= loss;
  const Time guard = is_new_client ? plan_.restart_window : guard_of(hold, key, loss);
  const Time lease =
      earlier.options.owner.is_named() ? plan_.lease_of(key) : earlier.options.timeout;
  if (lease > guard && hold.acquired >= loss + guard) return true;
  switch (hold.options.restart_guard) {
    case RestartGuard::strict:
      return false;
    case RestartGuard::known:  // after a move, the key may be at a server that is new to the client
      return plan_.move != Move::none || (is_new_client && !plan_.guards_new_clients());
    default:
      return true;
  }
}

/// Returns how long the guard of an acquire lasts at least. A shorter lease of its process opens
/// the guard for it too, unless the process has used the longer one before the loss.
Time LeaseChecker::guard_of(const Attempt& hold, std::size_t key, Time loss) const {
  Time shortest = hold.options.timeout;
  Time known{};
  for (const Attempt& other : attempts_) {
    if (other.host != hold.host) continue;
    shortest = std::min<Time>(shortest, other.options.timeout);
    if (other.acquired < loss && other.has(key) && plan_.move == Move::none)
      known = std::max<Time>(known, other.options.timeout);
  }
  return std::max<Time>(plan_.restart_window,
                        std::clamp<Time>(known, shortest, hold.options.timeout));
}

/// Returns whether `hold` was granted after a restart or flush and the full restart pause. It has
/// then written `^granted`, so `earlier` must not renew its lease. Majority locks are exempt.
bool LeaseChecker::leaves_a_trace(const Attempt& earlier, const Attempt& hold,
                                  std::size_t key) const {
  if (hold.is_best_effort) return false;
  return hold.options.restart_guard != RestartGuard::off && !earlier.options.owner.is_named() &&
         plan_.restart_window >= reclaim_time && !hold.options.majority &&
         fleet_.next_memory_loss(earlier.acquired, key) < hold.entered && plan_.move == Move::none;
}

/// Returns whether the hold may have got its token less than 2 s after a loss of memory. A ZLock
/// whose token is visible waits for the restart pause even without a restart guard.
static bool may_skip_pause(const Plan& plan, const Attempt& hold) {
  return plan.restart_window < restart_pause ||
         (hold.options.restart_guard == RestartGuard::off && !hold.is_zlock);
}

/// Only the tokens of default clients must increase, because best-effort clients have none.
void LeaseChecker::check_tokens(const Attempt& earlier, const Attempt& hold,
                                std::size_t key) const {
  if (hold.is_best_effort || earlier.is_best_effort) return;
  const bool has_order = hold.options.slots == 1 && earlier.options.slots == 1 &&
                         !(hold.is_shared() && earlier.is_shared());
  if (!has_order) return;
  const bool may_be_equal = hold.is_shared() || hold.has_owner_of(earlier);
  bool is_comparable = false;
  for (const auto& [name, token] : hold.tokens) {
    if (!token || !name.ends_with(key_name(key))) continue;
    const auto before = earlier.tokens.at(name);
    is_comparable = is_comparable || before;
    if (token > before || (token == before && may_be_equal)) continue;
    // Two epochs of one second by the server's clock, which may lag, are ordered by wall clocks.
    const bool is_same_second = Time(token.epoch) / 1s == Time(before.epoch) / 1s;
    if (may_skip_pause(plan_, earlier) && is_same_second && token.epoch != before.epoch &&
        plan_.clocks_differ && fleet_.next_memory_loss(earlier.entered) != sim::never)
      continue;
    if (may_fall_below(earlier, before)) continue;
    sim::fail("the token of {} did not rise: {} has {} after {} had {}", name, hold.host->name,
              token.to_string(), earlier.host->name, before.to_string());
  }
  if (!is_comparable) sim::fail("two holders of {} have no token in common", key_name(key));
}

/// The two cases in which tokens may fall, by "Fencing tokens" in guarantees.md.
bool LeaseChecker::may_fall_below(const Attempt& hold, memcachedlock::FencingToken token) const {
  // A late answer may grant the lock when its server has ended already.
  for (Time loss = fleet_.next_memory_loss(hold.asked);
       loss != sim::never && may_skip_pause(plan_, hold);
       loss = fleet_.next_memory_loss(loss + 1ns)) {
    for (std::size_t at = 0; at < fleet_.size(); ++at) {
      const Time shown = fleet_[at].host().clock.since_1970() - (now() - loss);
      const Time age = shown - Time(token.epoch) / 1s * 1s;
      if (age > -20ms && age < 1s + 20ms) return true;  // lost in the second of its first use
    }
  }

  if (fleet_.next_memory_loss(hold.entered) == sim::never) return false;
  return plan_.servers > 1 && plan_.clocks_differ && plan_.may_miss_answers();
}

int LeaseChecker::replicas(const Attempt& hold, std::size_t key, Time left) const {
  int found = 0;
  for (const char* const replica : {"", "^1^", "^2^"}) {
    const std::string item = "memcachedlock:" + (replica + key_name(key));
    bool is_there = false;
    for (std::size_t at = 0; at < fleet_.size() && !is_there; ++at) {
      is_there = is_holder_at(fleet_[at], item, hold, left);
    }
    found += is_there ? 1 : 0;
    if (!hold.options.majority) break;
  }
  return found;
}

void LeaseChecker::check_entries(const Attempt& hold) const {
  const Time left = hold.is_released ? Time(0) : hold.promised - now();
  for (const std::size_t key : hold.keys) {
    if (fleet_.next_memory_loss(hold.entered, key) != sim::never) continue;
    if (replicas(hold, key, left) >= (hold.options.majority ? 2 : 1)) continue;
    sim::fail("{} counts on {}, but its entry is gone or ends earlier", hold.host->name,
              key_name(key));
  }
}

}  // namespace workload
