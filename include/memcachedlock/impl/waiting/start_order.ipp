#include "start_order.hpp"

#include <algorithm>
#include <exception>
#include <memory_resource>
#include <unordered_map>
#include <utility>

#include "../platform/mutex.hpp"

namespace memcachedlock::detail {

/// The tickets of one key.
struct StartTicket::Gate {
  [[nodiscard]] bool has_room_for(const StartTicket& ticket) const {
    return started == 0 || (ticket.capacity_ == capacity && started < capacity);
  }
  void admit(const StartTicket& ticket) {
    const bool is_mixed = started > 0 && capacity != ticket.capacity_;
    capacity = is_mixed ? exclusive : ticket.capacity_;
    ++started;
  }
  void admit_waiting(bool follows_try) noexcept {
    for (; !waiting.empty(); waiting.pop_front()) {
      StartTicket& next = *waiting.front()->ticket;
      follows_try = follows_try && next.is_try();
      if (!follows_try && !has_room_for(next)) return;
      waiting.front()->in_queue.reset();
      admit(next);
      try {
        if (--next.closed_gates_ == 0 && next.wake_) next.wake_();
      } catch (const std::exception&) {
        // Memory ran out. The operation still starts, because it checks its ticket once per second.
      }
    }
  }

  std::size_t started = 0;
  // The capacity of the started tickets, or `exclusive` if their capacities differ.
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

/// The release of a semaphore slot counts as exclusive, because a later acquire may need exactly
/// that slot. A ticket takes all of its places atomically, so tickets cannot deadlock.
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
        place.in_queue = gate.waiting.insert(gate.waiting.end(), &place);
        ++closed_gates_;
      }
    }
  } catch (const std::bad_alloc&) {
    leave_all(gates);
    throw;
  }
}

StartTicket::~StartTicket() {
  if (generation_ != process_generation()) return;
  Gates& gates = Gates::instance();
  const MutexLock lock(gates.mutex);
  leave_all(gates);
}

void StartTicket::leave_all(Gates& gates) noexcept {
  gates.mutex.assert_held();
  for (const Place& place : std::span(places_).first(places_taken_)) {
    Gate& gate = gates.by_hash[place.hash];
    if (place.in_queue) {
      gate.waiting.erase(*place.in_queue);
    } else {
      --gate.started;
    }
    gate.admit_waiting(!place.in_queue && is_try());
    if (gate.started == 0) gates.by_hash.erase(place.hash);
  }
}

}  // namespace memcachedlock::detail
