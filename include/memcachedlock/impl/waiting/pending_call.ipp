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

/// Inserts `key`, reusing the `spare` node if there is one, so that the common case does not
/// allocate.
template <class Map>
auto insert_reusing_node(typename Map::node_type& spare, Map& map, typename Map::key_type key) {
  if (!spare)
    return map.emplace_hint(map.end(), std::piecewise_construct, std::tuple(key), std::tuple());
  spare.key() = key;
  return map.insert(map.end(), std::move(spare));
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
  Location location{.shard = &shard, .generation = process_generation()};
  // Warn of a long queue only for ZLocks without `max_pending`. Other lock types may protect
  // long-running jobs, for which a long queue is normal.
  const bool may_warn = max_pending == 0 && spec->type == LockType::zlock;
  // Readers and semaphore holders run concurrently, so many pending calls do not by themselves mean
  // that any are waiting.
  const bool may_wait = may_warn && (spec->capacity == exclusive || LocalQueue::has(*spec));
  bool should_warn = false;
  {
    const MutexLock lock(shard.mutex);
    location.queue = shard.queues.find(spec->lock_hash());
    if (location.queue == shard.queues.end())
      location.queue = insert_reusing_node(shard.spare_queue, shard.queues, spec->lock_hash());
    Queue& queue = location.queue->second;
    location.arrived_during_outage_turns =
        queue.turn_holder != nullptr || !queue.turn_requests.empty();

    const auto [first, last] = queue.places.equal_range(owner.number());
    location.place = std::find_if(first, last, [&](const auto& candidate) {
      return candidate.second.allows_reentry.load() && candidate.second.owner == owner;
    });
    location.reuses_owner_queue_place = location.place != last && spec->is_reentrant();

    if (!location.reuses_owner_queue_place) {
      const bool is_full = max_pending > 0 && queue.places.size() >= max_pending;
      if (is_full && limit == Limit::applies) return std::nullopt;

      // Copy the owner first, because nothing may throw once the place has been inserted.
      OwnerId owner_copy = owner;
      location.place = insert_reusing_node(shard.spare_place, queue.places, owner.number());
      location.place->second.owner = std::move(owner_copy);
      location.place->second.deadline = deadline;
      location.place->second.arrival_number = ++queue.last_arrival_number;
      location.place->second.allows_reentry.store(false);
      location.took_last_pending_slot = max_pending > 1 && queue.places.size() == max_pending;
    }
    ++location.place->second.call_count;

    // Only arriving calls trigger the warning, so a burst that simply drains causes none.
    should_warn = may_warn && queue.is_long_queue_warning_due(may_wait);
  }

  if (should_warn) warn_of_long_queue(RoutedLock(spec), long_queue_warning_delay);
  return PendingCall(location);
}

PendingCall::PendingCall(PendingCall&& other) noexcept
    : location_(std::exchange(other.location_, {})) {}

PendingCall& PendingCall::operator=(PendingCall&& other) noexcept {
  const PendingCall previous_call(std::exchange(location_, std::exchange(other.location_, {})));
  return *this;
}

PendingCall::~PendingCall() {
  if (!is_registered()) return;
  Shard& shard = *location_.shard;
  const MutexLock lock(shard.mutex);
  if (--location_.place->second.call_count > 0) return;

  Queue& queue = location_.queue->second;
  queue.end_turn_of(location_.place->second);
  shard.spare_place = queue.places.extract(location_.place);
  if (queue.places.size() < long_queue_size / 2) queue.warn_at.reset();
  if (queue.places.empty()) shard.spare_queue = shard.queues.extract(location_.queue);
}

bool PendingCall::is_registered() const noexcept {
  return location_.shard != nullptr && location_.generation == process_generation();
}

bool PendingCall::Queue::is_long_queue_warning_due(bool has_waiters) {
  if (!has_waiters) warn_at.reset();
  if (!has_waiters || places.size() < long_queue_size) return false;
  const auto now = Clock::now();
  const bool is_due = warn_at && now >= *warn_at;
  if (is_due || !warn_at) warn_at = now + long_queue_warning_delay;
  return is_due;
}

// Turns

void PendingCall::Queue::wake_next() const {
  if (!turn_requests.empty()) turn_requests.begin()->second();
}

void PendingCall::Queue::end_turn_of(const Place& place) {
  if (turn_holder != &place) return;
  turn_holder = nullptr;
  wake_next();
}

void PendingCall::end_turn() const noexcept {
  if (!is_registered()) return;
  const MutexLock lock(location_.shard->mutex);
  location_.queue->second.end_turn_of(location_.place->second);
}

PendingCall::TurnRequest::TurnRequest(const PendingCall& call, std::function<void()> wake)
    : call_(call) {
  if (!call_.is_registered()) return;
  const MutexLock lock(call_.location_.shard->mutex);
  auto& requests = call_.location_.queue->second.turn_requests;
  position_ = requests.emplace(call_.location_.place->second.arrival_number, std::move(wake));
}

PendingCall::TurnRequest::~TurnRequest() {
  if (!call_.is_registered()) return;
  const MutexLock lock(call_.location_.shard->mutex);
  Queue& queue = call_.location_.queue->second;
  queue.turn_requests.erase(position_);
  // Only the first waiting call sets a timer for the end of the current turn. A different call may
  // be first now, so wake it to let it set that timer.
  queue.wake_next();
}

std::optional<Clock::time_point> PendingCall::TurnRequest::try_begin(Clock::duration length) {
  if (!call_.is_registered()) return std::nullopt;
  const MutexLock lock(call_.location_.shard->mutex);
  Queue& queue = call_.location_.queue->second;
  const auto now = Clock::now();
  const bool is_taken = queue.turn_holder != nullptr && now < queue.turn_ends;
  // A later attempt of the same call continues the turn that the call already has.
  if (is_taken && queue.turn_holder == &call_.location_.place->second) return std::nullopt;
  if (position_ != queue.turn_requests.begin()) return Clock::time_point::max();
  if (is_taken) return queue.turn_ends;

  queue.turn_holder = &call_.location_.place->second;
  queue.turn_ends = now + length;
  return std::nullopt;
}

}  // namespace memcachedlock::detail
