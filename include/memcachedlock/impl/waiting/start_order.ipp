#include "start_order.hpp"

#include <algorithm>
#include <exception>
#include <memory_resource>
#include <unordered_map>
#include <utility>

#include "../platform/mutex.hpp"

namespace memcachedlock::detail {

/// Decides which operations on one key may start, and queues the others in FIFO order.
struct StartTicket::Gate {
  [[nodiscard]] bool has_room_for(const StartTicket& ticket) const {
    return started_count == 0 || (ticket.capacity_ == capacity && started_count < capacity);
  }
  void admit(const StartTicket& ticket) {
    const bool capacities_differ = started_count > 0 && capacity != ticket.capacity_;
    capacity = capacities_differ ? exclusive : ticket.capacity_;
    ++started_count;
  }
  void admit_waiting_tickets(bool follows_expired_acquire) noexcept {
    for (; !waiting.empty(); waiting.pop_front()) {
      StartTicket& next = *waiting.front()->ticket;
      follows_expired_acquire = follows_expired_acquire && next.has_deadline_passed();
      if (!follows_expired_acquire && !has_room_for(next)) return;
      waiting.front()->queue_position.reset();
      admit(next);
      try {
        if (--next.blocking_key_count_ == 0 && next.wake_) next.wake_();
      } catch (const std::exception&) {
        // Memory ran out. The operation still starts, because it checks its ticket once per second.
      }
    }
  }

  std::size_t started_count = 0;
  // How many operations may run concurrently. This is the number of holders that the started
  // operations allow for the lock, or `exclusive` if they disagree.
  Capacity capacity = exclusive;
  std::list<Place*> waiting;
};

struct StartTicket::Gates {
  static Gates& instance() {
    static constinit PerProcessForever<Gates> all;
    return all.get();
  }

  Mutex mutex{Mutex::list};
  // Allocate from a memory pool, because malloc() could block while the mutex is held.
  std::pmr::unsynchronized_pool_resource memory{std::pmr::new_delete_resource()};
  std::pmr::unordered_map<std::size_t, Gate> by_hash MCL_GUARDED_BY(mutex){&memory};
};

/// The release of a semaphore slot holds back all later acquires of the key, because any of them
/// may need the slot that it frees. A ticket lines up for all of its keys under one mutex, so two
/// tickets can never wait for each other.
StartTicket::StartTicket(std::span<const SharedSpec> keys, const Server& first,
                         std::function<void()> wake, std::optional<Clock::time_point> deadline)
    : wake_(std::move(wake)),
      deadline_(deadline),
      capacity_(wake_ || keys.front()->capacity == unlimited ? keys.front()->capacity : exclusive),
      places_(keys.size()) {
  std::size_t count = 0;
  for (const SharedSpec& key : keys) {
    if (keys.size() == 1 || &RoutedLock(key).server() == &first)
      places_[count++] = {this, key->lock_hash()};
  }
  const auto wanted = std::span(places_).first(count);
  std::ranges::sort(wanted, {}, &Place::hash);
  const auto is_same = [](const Place& one, const Place& other) { return one.hash == other.hash; };
  count =
      static_cast<std::size_t>(std::unique(wanted.begin(), wanted.end(), is_same) - wanted.begin());

  Gates& gates = Gates::instance();
  const MutexLock lock(gates.mutex);
  try {
    for (; places_taken_ < count; ++places_taken_) {
      Place& place = places_[places_taken_];
      Gate& gate = gates.by_hash[place.hash];
      if (gate.waiting.empty() && gate.has_room_for(*this)) {
        gate.admit(*this);
      } else {
        place.queue_position = gate.waiting.insert(gate.waiting.end(), &place);
        ++blocking_key_count_;
      }
    }
  } catch (const std::bad_alloc&) {
    leave_all_gates(gates);
    throw;
  }
}

StartTicket::~StartTicket() {
  if (generation_ != process_generation()) return;
  Gates& gates = Gates::instance();
  const MutexLock lock(gates.mutex);
  leave_all_gates(gates);
}

void StartTicket::leave_all_gates(Gates& gates) noexcept {
  gates.mutex.assert_held();
  for (const Place& place : std::span(places_).first(places_taken_)) {
    Gate& gate = gates.by_hash[place.hash];
    if (place.queue_position) {
      gate.waiting.erase(*place.queue_position);
    } else {
      --gate.started_count;
    }
    gate.admit_waiting_tickets(!place.queue_position && has_deadline_passed());
    if (gate.started_count == 0) gates.by_hash.erase(place.hash);
  }
}

}  // namespace memcachedlock::detail
