#include "start_order.hpp"

#include <algorithm>
#include <exception>
#include <memory_resource>
#include <unordered_map>
#include <utility>

#include "../platform/mutex.hpp"

namespace memcachedlock::detail {

/// Decides which operations on one key may start, and queues the others in FIFO order.
struct StartTicket::KeyQueue {
  [[nodiscard]] bool has_room_for(const StartTicket& ticket) const {
    return admitted_count == 0 || (ticket.capacity_ == capacity && admitted_count < capacity);
  }
  void admit(const StartTicket& ticket) {
    const bool capacities_differ = admitted_count > 0 && capacity != ticket.capacity_;
    capacity = capacities_differ ? exclusive : ticket.capacity_;
    ++admitted_count;
  }
  void admit_waiting_tickets(bool is_try_lock_batch) noexcept {
    for (; !waiting_tickets.empty(); waiting_tickets.pop_front()) {
      StartTicket& next = *waiting_tickets.front()->ticket;
      is_try_lock_batch = is_try_lock_batch && next.has_deadline_passed();
      if (!is_try_lock_batch && !has_room_for(next)) return;
      waiting_tickets.front()->queue_position.reset();
      admit(next);
      try {
        if (--next.awaited_admission_count_ == 0 && next.wake_) next.wake_();
      } catch (const std::exception&) {
        // Memory ran out. The operation still starts, because it checks its ticket once per second.
      }
    }
  }

  std::size_t admitted_count = 0;
  // How many operations on the key may run concurrently. This is the lock's maximum number of
  // holders, or `exclusive` if the started operations specify different maximums.
  Capacity capacity = exclusive;
  std::list<KeyPosition*> waiting_tickets;
};

struct StartTicket::KeyQueues {
  static KeyQueues& instance() {
    static constinit PerProcessForever<KeyQueues> all;
    return all.get();
  }

  Mutex mutex{Mutex::list};
  // Allocate from a memory pool, because malloc() could block while the mutex is held.
  std::pmr::unsynchronized_pool_resource memory{std::pmr::new_delete_resource()};
  std::pmr::unordered_map<std::size_t, KeyQueue> by_lock_hash MCL_GUARDED_BY(mutex){&memory};
};

/// The release of a semaphore slot holds back all later acquires of the key, because any of them
/// may need the slot that it frees. A ticket joins the queues of all its keys atomically, so any
/// two tickets have the same order in every queue and cannot deadlock.
StartTicket::StartTicket(std::span<const SharedSpec> keys, const Server& first_server,
                         std::function<void()> wake, std::optional<Clock::time_point> deadline)
    : wake_(std::move(wake)),
      deadline_(deadline),
      capacity_(wake_ || keys.front()->capacity == unlimited ? keys.front()->capacity : exclusive),
      key_positions_(keys.size()) {
  std::size_t count = 0;
  for (const SharedSpec& key : keys) {
    if (keys.size() == 1 || &RoutedLock(key).server() == &first_server)
      key_positions_[count++] = {this, key->lock_hash()};
  }
  const auto positions = std::span(key_positions_).first(count);
  std::ranges::sort(positions, {}, &KeyPosition::hash);
  count -= std::ranges::unique(positions, {}, &KeyPosition::hash).size();

  KeyQueues& key_queues = KeyQueues::instance();
  const MutexLock lock(key_queues.mutex);
  try {
    for (; joined_queue_count_ < count; ++joined_queue_count_) {
      KeyPosition& key_position = key_positions_[joined_queue_count_];
      KeyQueue& key_queue = key_queues.by_lock_hash[key_position.hash];
      if (key_queue.waiting_tickets.empty() && key_queue.has_room_for(*this)) {
        key_queue.admit(*this);
      } else {
        key_position.queue_position =
            key_queue.waiting_tickets.insert(key_queue.waiting_tickets.end(), &key_position);
        ++awaited_admission_count_;
      }
    }
  } catch (const std::bad_alloc&) {
    leave_all_key_queues(key_queues);
    throw;
  }
}

StartTicket::~StartTicket() {
  if (process_generation_ != process_generation()) return;
  KeyQueues& key_queues = KeyQueues::instance();
  const MutexLock lock(key_queues.mutex);
  leave_all_key_queues(key_queues);
}

void StartTicket::leave_all_key_queues(KeyQueues& key_queues) noexcept {
  key_queues.mutex.assert_held();
  for (const KeyPosition& key_position : std::span(key_positions_).first(joined_queue_count_)) {
    KeyQueue& key_queue = key_queues.by_lock_hash[key_position.hash];
    if (key_position.queue_position) {
      key_queue.waiting_tickets.erase(*key_position.queue_position);
    } else {
      --key_queue.admitted_count;
    }
    key_queue.admit_waiting_tickets(!key_position.queue_position && has_deadline_passed());
    if (key_queue.admitted_count == 0) key_queues.by_lock_hash.erase(key_position.hash);
  }
}

}  // namespace memcachedlock::detail
