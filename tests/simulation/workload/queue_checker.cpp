#include "workload/queue_checker.hpp"

#include "simulator/trace.hpp"

namespace workload {

namespace {

using namespace std::chrono_literals;
using sim::in_seconds, sim::now, sim::Time;

constexpr Time moment = 30ms;  // for the requests of a first contact, and of joining the queue
constexpr Time longest_poll = 1s;
constexpr int most_passes = 8;
constexpr Time longest_turn = 50ms;

bool holds(const Attempt& attempt) { return attempt.acquired != sim::never; }

}  // namespace

/// The order is between processes, and a process has one place for each mode. Members of a named
/// owner pass the queue, and a set joins it only when it has its earlier keys.
bool QueueChecker::judges(std::size_t key) const {
  const Usage usage = plan_.keys[key];
  const bool has_modes = usage == Usage::readers || usage == Usage::slots;
  return plan_.weather == Weather::calm && plan_.move == Move::none && !plan_.has_sets &&
         !plan_.slots_differ && !plan_.has_batches &&
         (usage == Usage::exclusive || (has_modes && plan_.threads == 1));
}

/// The first use of a server list takes a while, and a strict restart guard applies to it. Neither
/// has a queue. Best-effort clients do not initialize the servers, so that use can be late.
Time QueueChecker::first_grant(const Attempt& attempt) const {
  const bool awaits_first_use = plan_.has_first_use && !attempt.is_best_effort;
  const Time delay = plan_.guard == memcachedlock::RestartGuard::strict
                         ? plan_.longest_lease + 7s + plan_.clock_slack()
                         : 200ms;
  return awaits_first_use ? first_default_attempt_ + delay : delay;
}

/// A waiter that is not notified needs a lease that outlasts its pause between two polls.
bool QueueChecker::keeps_its_place(const Attempt& waiter) const {
  const bool is_notified = plan_.faults.udp_loss == 0 && !plan_.has_clients_without_udp;
  return waiter.asked >= first_grant(waiter) && waiter.gives_up > now() + moment &&
         (is_notified || waiter.options.timeout >= 2 * longest_poll);
}

void QueueChecker::note_asked(const Attempt& attempt) {
  if (!attempt.is_best_effort)
    first_default_attempt_ = std::min(first_default_attempt_, attempt.asked);
  if (!judges(attempt.keys.front())) return;
  Queue& queue = queues_[attempt.keys.front()];
  const auto waits_here = [&](const Attempt* other) {
    return other->host == attempt.host && !holds(*other);
  };
  if (std::none_of(queue.attempts.begin(), queue.attempts.end(), waits_here)) {
    queue.joined[attempt.host->number] = now();
  }
  queue.attempts.push_back(&attempt);
}

void QueueChecker::note_acquired(const Attempt& attempt) {
  if (!judges(attempt.keys.front())) return;
  Queue& queue = queues_[attempt.keys.front()];
  sim::count("checked: the order of waiters");
  const Time waited_in_vain =
      now() - std::max({queue.free_at, attempt.asked, first_grant(attempt)});
  const auto is_holder = [&](const Attempt* other) { return other != &attempt && holds(*other); };
  const bool is_alone = std::none_of(queue.attempts.begin(), queue.attempts.end(), is_holder);
  if (is_alone && waited_in_vain > longest_poll + moment) {
    sim::fail("{} has waited {:.6f} s for a free lock", attempt.host->name,
              in_seconds(waited_in_vain));
  }

  if (const Attempt* const passed = find_passed(queue, attempt)) {
    const Time released = queue.released[attempt.host->number];
    const bool is_handed_over = plan_.threads > 1 && now() - released < moment;
    const bool is_long =
        ++queue.passes > most_passes || released - queue.turn_began > longest_turn + moment;
    if (!is_handed_over || is_long) {
      sim::fail("{} has passed {}, which has waited since {:.6f}", attempt.host->name,
                passed->host->name, in_seconds(passed->asked));
    }
  } else {
    queue.turn_began = now();
    queue.passes = 0;
  }
  queue.joined[attempt.host->number] = now();
}

/// Returns a waiter of another process that was in the queue before the new holder.
const Attempt* QueueChecker::find_passed(Queue& queue, const Attempt& hold) const {
  for (const Attempt* const waiter : queue.attempts) {
    if (waiter->host == hold.host || !waiter->excludes(hold) || !keeps_its_place(*waiter)) continue;
    // A thread need not join the queue while another thread of its process holds the lock.
    const auto is_held_there = [&](const Attempt* other) {
      return other->host == waiter->host && holds(*other);
    };
    if (std::any_of(queue.attempts.begin(), queue.attempts.end(), is_held_there)) continue;
    const Time joined = std::max(waiter->asked, queue.released[waiter->host->number]);
    if (joined + moment < std::min(hold.asked, queue.joined[hold.host->number])) return waiter;
  }
  return nullptr;
}

void QueueChecker::note_ended(const Attempt& attempt) {
  if (!judges(attempt.keys.front())) return;
  Queue& queue = queues_[attempt.keys.front()];
  if (queue.attempts.remove(&attempt) == 0) return;
  queue.free_at = std::max(queue.free_at, now());
  if (!holds(attempt)) return;
  queue.free_at = std::max(queue.free_at, attempt.acquired + attempt.options.at_least);
  queue.released[attempt.host->number] = now();
  // A process that exits leaves its reservation to memcached.
  const bool may_exit = plan_.has_short_lived_processes || queue.free_at >= plan_.length;
  // Best-effort waiters allow another 2 s for clock skew.
  const Time expiry_margin = plan_.has_best_effort() ? 7s : 5s;
  if (attempt.options.at_least > 0s && may_exit)
    queue.free_at += expiry_margin + plan_.clock_slack();
}

/// What a dead process leaves behind may keep the key for a lease and 4 s, and then for a grace.
void QueueChecker::note_killed(const sim::Host& host) {
  for (auto& [key, queue] : queues_) {
    queue.attempts.remove_if([&](const Attempt* attempt) { return attempt->host == &host; });
    queue.free_at = std::max(
        queue.free_at, now() + std::max<Time>(plan_.longest_lease, 10s) + 6s + plan_.clock_slack());
  }
}

}  // namespace workload
