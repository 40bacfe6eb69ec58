#include "pending_call.hpp"

#include <algorithm>
#include <array>
#include <tuple>
#include <utility>

#include "../platform/mutex.hpp"
#include "../platform/process.hpp"
#include "local_queue.hpp"
#include "wait_warnings.hpp"

namespace memcachedlock::detail {

namespace {

// A queue counts as long once it has this many calls, and until it drops below half that number.
constexpr std::size_t long_queue_size = 8;
constexpr std::chrono::seconds long_queue_warning_delay{3};

/// Inserts `key`, reusing the `spare_node` node if there is one, so that the common case does not
/// allocate.
template <class Map>
auto insert_reusing_node(typename Map::node_type& spare_node, Map& map,
                         typename Map::key_type key) {
  if (!spare_node)
    return map.emplace_hint(map.end(), std::piecewise_construct, std::tuple(key), std::tuple());
  spare_node.key() = key;
  return map.insert(map.end(), std::move(spare_node));
}

}  // namespace

/// A queue exists only while it has calls, so keys that are no longer in use take no memory.
struct PendingCall::Shard {
  static Shard& of(const LockSpec& spec) {
    constexpr std::size_t count = 64;
    static constinit PerProcessForever<std::array<Shard, count>> all;
    return all.get()[spec.lock_hash() % count];
  }

  Mutex mutex{Mutex::list};
  Queues queues MCL_GUARDED_BY(mutex);
  Queues::node_type spare_queue MCL_GUARDED_BY(mutex);
  Places::node_type spare_place MCL_GUARDED_BY(mutex);
};

std::optional<PendingCall> PendingCall::join(const SharedSpec& spec, const OwnerId& owner,
                                             Limit limit, Deadline deadline) {
  const auto max_pending = static_cast<std::size_t>(spec->options.max_pending);
  Shard& shard = Shard::of(*spec);
  Registration registration{.shard = &shard, .generation = process_generation()};
  // Warn of a long queue only for ZLocks without `max_pending`. Other lock types may protect
  // long-running jobs, for which a long queue is normal.
  const bool warns_of_long_queue = max_pending == 0 && spec->type == LockType::zlock;
  // Readers and semaphore holders run concurrently, so many pending calls do not by themselves mean
  // that any are waiting.
  const bool may_have_waiters =
      warns_of_long_queue && (spec->capacity == exclusive || LocalQueue::has(*spec));
  bool should_warn = false;
  {
    const MutexLock lock(shard.mutex);
    registration.queue = shard.queues.find(spec->lock_hash());
    if (registration.queue == shard.queues.end())
      registration.queue = insert_reusing_node(shard.spare_queue, shard.queues, spec->lock_hash());
    Queue& queue = registration.queue->second;
    registration.arrived_while_others_took_turns =
        queue.turn_holder != nullptr || !queue.turn_requests.empty();

    const auto [first, last] = queue.places.equal_range(owner_number(owner));
    registration.place = std::find_if(first, last, [&](const auto& candidate) {
      return candidate.second.allows_reentry.load() && candidate.second.owner == owner;
    });
    registration.reuses_owner_queue_place = registration.place != last && spec->is_reentrant();

    if (!registration.reuses_owner_queue_place) {
      const bool is_full = max_pending > 0 && queue.places.size() >= max_pending;
      if (is_full && limit == Limit::applies) return std::nullopt;

      // Copy the owner first, because nothing may throw once the place has been inserted.
      OwnerId owner_copy = owner;
      registration.place =
          insert_reusing_node(shard.spare_place, queue.places, owner_number(owner));
      registration.place->second.owner = std::move(owner_copy);
      registration.place->second.deadline = deadline;
      registration.place->second.arrival_number = ++queue.last_arrival_number;
      registration.place->second.allows_reentry.store(false);
    }
    ++registration.place->second.call_count;

    // Only arriving calls trigger the warning, so a burst that simply drains causes none.
    should_warn = warns_of_long_queue && queue.is_long_queue_warning_due(may_have_waiters);
  }

  if (should_warn) warn_of_long_queue(RoutedLock(spec), long_queue_warning_delay);
  return PendingCall(registration);
}

PendingCall::PendingCall(PendingCall&& other) noexcept
    : registration_(std::exchange(other.registration_, {})) {}

PendingCall& PendingCall::operator=(PendingCall&& other) noexcept {
  const PendingCall replaced_call(
      std::exchange(registration_, std::exchange(other.registration_, {})));
  return *this;
}

PendingCall::~PendingCall() {
  if (!is_registered()) return;
  Shard& shard = *registration_.shard;
  const MutexLock lock(shard.mutex);
  if (--registration_.place->second.call_count > 0) return;

  Queue& queue = registration_.queue->second;
  queue.end_turn_of(registration_.place->second);
  shard.spare_place = queue.places.extract(registration_.place);
  if (queue.places.size() < long_queue_size / 2) queue.next_warning_at.reset();
  if (queue.places.empty()) shard.spare_queue = shard.queues.extract(registration_.queue);
}

bool PendingCall::is_registered() const noexcept {
  return registration_.shard != nullptr && registration_.generation == process_generation();
}

bool PendingCall::Queue::is_long_queue_warning_due(bool has_waiters) {
  if (!has_waiters) next_warning_at.reset();
  if (!has_waiters || places.size() < long_queue_size) return false;
  const auto now = Clock::now();
  const bool is_due = next_warning_at && now >= *next_warning_at;
  if (is_due || !next_warning_at) next_warning_at = now + long_queue_warning_delay;
  return is_due;
}

// Turns

void PendingCall::Queue::wake_first_turn_waiter() const {
  if (!turn_requests.empty()) turn_requests.begin()->second();
}

void PendingCall::Queue::end_turn_of(const Place& place) {
  if (turn_holder != &place) return;
  turn_holder = nullptr;
  wake_first_turn_waiter();
}

bool PendingCall::does_earlier_call_need_turn() const {
  if (!is_registered()) return false;
  const MutexLock lock(registration_.shard->mutex);
  const Queue& queue = registration_.queue->second;
  const std::uint64_t arrival = registration_.place->second.arrival_number;
  if (queue.turn_requests.lower_bound(arrival) != queue.turn_requests.begin()) return true;
  return queue.turn_holder != nullptr && queue.turn_holder->arrival_number < arrival &&
         Clock::now() < queue.turn_ends_at;
}

void PendingCall::end_turn() const noexcept {
  if (!is_registered()) return;
  const MutexLock lock(registration_.shard->mutex);
  registration_.queue->second.end_turn_of(registration_.place->second);
}

PendingCall::TurnRequest::TurnRequest(const PendingCall& call, std::function<void()> wake)
    : call_(call) {
  if (!call_.is_registered()) return;
  const MutexLock lock(call_.registration_.shard->mutex);
  auto& requests = call_.registration_.queue->second.turn_requests;
  position_ = requests.emplace(call_.registration_.place->second.arrival_number, std::move(wake));
}

PendingCall::TurnRequest::~TurnRequest() {
  if (!call_.is_registered()) return;
  const MutexLock lock(call_.registration_.shard->mutex);
  Queue& queue = call_.registration_.queue->second;
  queue.turn_requests.erase(position_);
  // Only the first call that is waiting for a turn sets a timer for the end of the current turn. A
  // different call may be first now, so wake it to let it set that timer.
  queue.wake_first_turn_waiter();
}

std::optional<Clock::time_point> PendingCall::TurnRequest::try_begin(Clock::duration length) {
  if (!call_.is_registered()) return std::nullopt;
  const MutexLock lock(call_.registration_.shard->mutex);
  Queue& queue = call_.registration_.queue->second;
  const auto now = Clock::now();
  const bool is_turn_in_progress = queue.turn_holder != nullptr && now < queue.turn_ends_at;
  // A retry of the call that already has the turn proceeds without waiting again.
  if (is_turn_in_progress && queue.turn_holder == &call_.registration_.place->second)
    return std::nullopt;
  if (position_ != queue.turn_requests.begin()) return Clock::time_point::max();
  if (is_turn_in_progress) return queue.turn_ends_at;

  queue.turn_holder = &call_.registration_.place->second;
  queue.turn_ends_at = now + length;
  return std::nullopt;
}

}  // namespace memcachedlock::detail
