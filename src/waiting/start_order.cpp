#include "start_order.hpp"

#include <exception>
#include <unordered_map>
#include <utility>

#include "../platform/mutex.hpp"

namespace memcachedlock::detail {

/// The tickets of one key.
struct StartTicket::Gate {
  [[nodiscard]] bool has_room_for(const StartTicket& ticket) const {
    return started == 0 || (ticket.capacity_ == capacity && started < capacity);
  }
  void admit(StartTicket& ticket) {
    capacity = started++ == 0 || ticket.capacity_ == capacity ? ticket.capacity_ : exclusive;
    ticket.may_start_.store(true);
  }

  std::size_t started = 0;
  Capacity capacity = exclusive;  // of those that have started, if they all have the same
  std::list<StartTicket*> waiting;
};

struct StartTicket::Gates {
  static Gates& instance() {
    static constinit PerProcessForever<Gates> all;
    return all.get();
  }

  Mutex mutex;
  std::unordered_map<std::size_t, Gate> by_lock_hash MCL_GUARDED_BY(mutex);
};

StartTicket::StartTicket(const LockSpec& spec, std::function<void()> wake)
    : lock_hash_(spec.lock_hash()), capacity_(spec.capacity), wake_(std::move(wake)) {
  Gates& gates = Gates::instance();
  const MutexLock lock(gates.mutex);
  Gate& gate = gates.by_lock_hash[lock_hash_];
  if (!wake_ || (gate.waiting.empty() && gate.has_room_for(*this))) {
    gate.admit(*this);
  } else {
    position_ = gate.waiting.insert(gate.waiting.end(), this);
  }
}

StartTicket::~StartTicket() {
  if (generation_ != process_generation()) return;
  Gates& gates = Gates::instance();
  const MutexLock lock(gates.mutex);
  Gate& gate = gates.by_lock_hash[lock_hash_];
  if (may_start()) {
    --gate.started;
  } else {
    gate.waiting.erase(position_);
  }
  while (!gate.waiting.empty() && gate.has_room_for(*gate.waiting.front())) {
    StartTicket& next = *gate.waiting.front();
    gate.waiting.pop_front();
    gate.admit(next);
    try {
      next.wake_();
    } catch (const std::exception&) {  // no memory: it looks at its ticket once a second
    }
  }
  if (gate.started == 0) gates.by_lock_hash.erase(lock_hash_);
}

}  // namespace memcachedlock::detail
