#include "local_queue.hpp"

#include <algorithm>
#include <array>
#include <atomic>
#include <cassert>
#include <functional>
#include <unordered_map>
#include <utility>

#include "../platform/process.hpp"
#include "../spec/lifetimes.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

// How long the first waiter waits for a handoff from a holder in this process. After that it
// polls, because the holder may have lost the lock.
constexpr milliseconds max_handoff_wait{50};

// An effectively unlimited sleep, for a waiter that relies on other threads to wake it.
constexpr std::chrono::hours indefinite_sleep{24};

/// Hashes and compares specs by the lock that they name.
struct LockHashAndEqual {
  using is_transparent = void;
  static const LockSpec& of(const LockSpec& lock) { return lock; }
  static const LockSpec& of(const SharedSpec& lock) { return *lock; }
  std::size_t operator()(const auto& lock) const { return of(lock).lock_hash(); }
  bool operator()(const auto& one, const auto& other) const {
    return of(one).is_same_lock(of(other));
  }
};

/// All queues of this process.
struct Queues {
  struct Shard {
    Mutex mutex{Mutex::list};
    std::unordered_map<SharedSpec, std::shared_ptr<LocalQueue>, LockHashAndEqual, LockHashAndEqual>
        by_lock MCL_GUARDED_BY(mutex);
  };
  std::atomic<std::size_t> waiter_count{0};
  std::array<Shard, 64> shards;

  static Queues& instance() {
    static constinit PerProcessForever<Queues> all;
    return all.get();
  }
  Shard& shard(const LockSpec& lock) { return shards[lock.lock_hash() % shards.size()]; }
};

}  // namespace

struct LocalQueue::Node {
  enum class State { awake, asleep, claimed, lock_delivered, dequeued };

  Node(LockRequest request, std::function<void()> wake_callback)
      : lock_request(std::move(request)), wake(std::move(wake_callback)) {}
  const LockRequest lock_request;
  const std::function<void()> wake;
  State state = State::awake;  // This member and those below are guarded by the queue's mutex.
  Handoff handoff;
  // The deadline of the current sleep.
  std::optional<Clock::time_point> limit;
  // Whether the waiter has also joined the queue in memcached. Constant while the waiter sleeps.
  bool is_queued_in_memcached = false;

  // Set when a waiter ahead has acquired the lock and left room, which allows this waiter one
  // request even if it is not at the front.
  bool may_poll_out_of_turn = false;

  void notify() const noexcept {
    try {
      wake();
    } catch (const std::exception&) {
      // Memory ran out. This waiter is still woken later, by the thread that checks all waiters
      // once per second (`clock_checking_waiter_`).
    }
  }
};

std::shared_ptr<LocalQueue> LocalQueue::find(const LockSpec& spec) {
  Queues& queues = Queues::instance();
  if (queues.waiter_count.load() == 0) return nullptr;
  Queues::Shard& shard = queues.shard(spec);
  const MutexLock lock(shard.mutex);
  const auto found = shard.by_lock.find(spec);
  return found != shard.by_lock.end() ? found->second : nullptr;
}

bool LocalQueue::has(const LockSpec& spec) { return find(spec) != nullptr; }

std::optional<LocalQueue::Claim> LocalQueue::claim(const LockSpec& spec) {
  auto queue = find(spec);
  if (!queue) return std::nullopt;
  const MutexLock lock(queue->mutex_);
  if (queue->waiters_.empty()) return std::nullopt;
  const std::shared_ptr<Node> first = queue->waiters_.front();
  if (first->state != Node::State::asleep) return std::nullopt;
  first->state = Node::State::claimed;
  return Claim(queue, first);
}

void LocalQueue::wake(const LockSpec& spec) {
  const auto queue = find(spec);
  if (!queue) return;
  const MutexLock lock(queue->mutex_);
  queue->first_waiter_poll_at_ = std::min(queue->first_waiter_poll_at_, Clock::now());
  ++queue->wake_count_;
  if (!queue->waiters_.empty()) queue->waiters_.front()->notify();
}

void LocalQueue::wake_overdue_waiters(Clock::time_point now) {
  for (const std::shared_ptr<Node>& node : waiters_) {
    const bool may_poll =
        node->may_poll_out_of_turn || (node == waiters_.front() && now >= first_waiter_poll_at_);
    const bool is_sleep_over = may_poll || (node->limit && now >= *node->limit);
    if (node->state == Node::State::lock_delivered ||
        (node->state == Node::State::asleep && is_sleep_over))
      node->notify();
  }
}

void LocalQueue::wake_leading_waiters(Capacity capacity, std::size_t count) {
  for (const std::shared_ptr<Node>& node : waiters_) {
    if (node->lock_request.lock->capacity != capacity || count-- == 0) return;
    if (!std::exchange(node->may_poll_out_of_turn, true)) node->notify();
  }
}

LocalQueue::Waiter::Waiter(LockRequest lock_request, std::function<void()> wake)
    : process_generation_(process_generation()),
      node_(std::make_shared<Node>(std::move(lock_request), std::move(wake))) {
  Queues& queues = Queues::instance();
  const SharedSpec& spec = node_->lock_request.lock.spec();
  Queues::Shard& shard = queues.shard(*spec);
  const MutexLock lock(shard.mutex);
  auto& queue = shard.by_lock[spec];
  if (!queue) queue = std::make_shared<LocalQueue>();
  queue_ = queue;
  const MutexLock queue_lock(queue_->mutex_);
  position_ = queue_->waiters_.insert(queue_->waiters_.end(), node_);
  wake_count_at_last_poll_ = queue_->wake_count_;
  queues.waiter_count.fetch_add(1);
}

LocalQueue::Waiter::~Waiter() { (void)dequeue(std::nullopt, Outcome::gave_up); }

LocalQueue::Waiter::EntriesToRemove LocalQueue::Waiter::dequeue(
    std::optional<QueueEntry> queue_entry, Outcome outcome, std::size_t free_slots) {
  if (is_dequeued_) return {};
  is_dequeued_ = true;
  if (process_generation_ != process_generation()) return {};

  EntriesToRemove entries_to_remove{std::move(queue_entry), std::nullopt};
  Queues& queues = Queues::instance();
  const SharedSpec& spec = node_->lock_request.lock.spec();
  Queues::Shard& shard = queues.shard(*spec);
  const MutexLock lock(shard.mutex);
  const MutexLock queue_lock(queue_->mutex_);

  // If a holder has already handed the lock to this waiter, return the lock so that the caller
  // releases it. If a holder is still preparing the handoff, its deliver() call will return
  // false.
  if (node_->state == Node::State::lock_delivered) {
    Handoff& handoff = node_->handoff;
    entries_to_remove.unused_handed_off_lock = {
        RoutedLock(node_->lock_request.lock.spec(), *handoff.server),
        std::move(handoff.acquisition_id)};
  }
  node_->state = Node::State::dequeued;
  const bool was_first = is_first();
  queue_->waiters_.erase(position_);
  queues.waiter_count.fetch_sub(1);
  if (!entries_to_remove.queue_entry)
    entries_to_remove.queue_entry = std::exchange(queue_->inheritable_queue_entry_, std::nullopt);
  if (queue_->waiters_.empty()) {
    shard.by_lock.erase(spec);
    return entries_to_remove;
  }

  // Pass on what the remaining waiters need. The last waiter takes over the once-per-second clock
  // check if this waiter was doing it. The first waiter inherits the process's entry in the queue
  // in memcached, if it can use that entry.
  if (queue_->clock_checking_waiter_ == node_.get()) {
    queue_->clock_checking_waiter_ = queue_->waiters_.back().get();
    queue_->clock_checking_waiter_->notify();
  }
  Node& next = *queue_->waiters_.front();
  if (entries_to_remove.queue_entry &&
      entries_to_remove.queue_entry->is_usable_for(next.lock_request.lock)) {
    queue_->inheritable_queue_entry_ = std::exchange(entries_to_remove.queue_entry, std::nullopt);
  }

  if (outcome == Outcome::gave_up) {
    // The next waiter polls at once, because the backoff of this waiter does not apply to it.
    if (was_first)
      queue_->first_waiter_poll_at_ = std::min(queue_->first_waiter_poll_at_, Clock::now());
    next.notify();
  } else {
    if (is_at_front_) queue_->wake_leading_waiters(spec->capacity, free_slots);
    schedule_next_waiter_poll(next);
  }
  return entries_to_remove;
}

void LocalQueue::Waiter::schedule_next_waiter_poll(Node& next) {
  queue_->first_waiter_poll_at_ = Clock::now() + max_handoff_wait;

  // The next waiter does not have to wait for a handoff if it can reenter or share the lock.
  const OwnerId& owner = node_->lock_request.owner;
  const Capacity capacity = node_->lock_request.lock->capacity;
  const bool next_can_share_lock =
      capacity != exclusive && next.lock_request.lock->capacity == capacity;
  if (next_can_share_lock ||
      (next.lock_request.owner == owner && owner != OwnerId::this_thread())) {
    queue_->first_waiter_poll_at_ = Clock::now();
    next.notify();
  } else if (is_brief_lease(node_->lock_request.lock->first_lease)) {
    // A sleeping waiter that has reached the front is normally woken by the release, or by a check
    // that runs once per second. This holder's lease is so short that it may expire before either,
    // so wake the next waiter now to let it set a timer for its next poll.
    next.notify();
  }
}

bool LocalQueue::Waiter::is_first() const { return queue_->waiters_.front() == node_; }

bool LocalQueue::Waiter::may_poll() {
  assert(!is_dequeued_);
  const MutexLock lock(queue_->mutex_);
  const bool may_poll_out_of_turn = std::exchange(node_->may_poll_out_of_turn, false);
  is_at_front_ = is_first();
  if (!may_poll_out_of_turn && (!is_at_front_ || Clock::now() < queue_->first_waiter_poll_at_))
    return false;
  wake_count_at_last_poll_ = queue_->wake_count_;
  return true;
}

std::optional<QueueEntry> LocalQueue::Waiter::take_queue_entry() {
  const MutexLock lock(queue_->mutex_);
  return is_at_front_ ? std::exchange(queue_->inheritable_queue_entry_, std::nullopt)
                      : std::nullopt;
}

void LocalQueue::Waiter::poll_after(Clock::duration pause) {
  const MutexLock lock(queue_->mutex_);
  if (!is_first() || !is_at_front_) return;
  // If wake() was called while the request was in flight, the lock may already be free, so skip the
  // pause.
  const bool was_woken_during_poll = queue_->wake_count_ != wake_count_at_last_poll_;
  queue_->first_waiter_poll_at_ =
      Clock::now() + (was_woken_during_poll ? Clock::duration(0) : pause);
}

std::optional<Clock::time_point> LocalQueue::Waiter::next_wake_time(const Sleep& sleep) const {
  if (node_->state == Node::State::lock_delivered) return std::nullopt;
  const auto now = Clock::now();
  if (node_->state == Node::State::claimed) return now + max_sleep;
  if (sleep.should_end_now || (sleep.limit && now >= *sleep.limit)) return std::nullopt;
  if (node_->may_poll_out_of_turn || (is_first() && now >= queue_->first_waiter_poll_at_))
    return std::nullopt;
  Clock::time_point until = now + indefinite_sleep;
  if (is_first()) until = std::min(until, queue_->first_waiter_poll_at_);
  return sleep.limit ? std::min(until, *sleep.limit) : until;
}

std::optional<Handoff> LocalQueue::Waiter::end_sleep() {
  const auto state = std::exchange(node_->state, Node::State::awake);
  return state == Node::State::lock_delivered ? std::optional(std::move(node_->handoff))
                                              : std::nullopt;
}

std::optional<Clock::time_point> LocalQueue::Waiter::sleep_until_woken(
    const Sleep& sleep, std::optional<Handoff>& handoff) {
  const MutexLock lock(queue_->mutex_);
  const bool is_new_sleep = node_->state == Node::State::awake;
  if (is_new_sleep) {
    node_->is_queued_in_memcached = sleep.is_queued_in_memcached;
    node_->limit = sleep.limit;
    node_->state = Node::State::asleep;
    // One sleeping waiter checks the clock once per second for the whole queue. Take over that job
    // if no waiter has it, or if the waiter that has it is at the front and so is about to leave.
    const bool takes_over_clock_checks =
        queue_->clock_checking_waiter_ == nullptr ||
        queue_->clock_checking_waiter_ == queue_->waiters_.front().get();
    if (takes_over_clock_checks) queue_->clock_checking_waiter_ = node_.get();
  }
  const auto until = next_wake_time(sleep);
  if (!until) handoff = end_sleep();
  if (!until || queue_->clock_checking_waiter_ != node_.get()) return until;
  // The waiter that checks the clock for the whole queue also wakes overdue waiters, because a
  // waiter may have reached the front without being woken, or the machine may have been suspended.
  const auto now = Clock::now();
  if (!is_new_sleep) queue_->wake_overdue_waiters(now);
  return std::min<Clock::time_point>(*until, now + max_sleep);
}

LocalQueue::Claim::Claim(std::shared_ptr<LocalQueue> queue, std::shared_ptr<Node> node) noexcept
    : queue_(std::move(queue)), node_(std::move(node)) {}

LocalQueue::Claim::~Claim() {
  if (node_ == nullptr) return;
  const MutexLock lock(queue_->mutex_);
  if (node_->state != Node::State::claimed) return;
  node_->state = Node::State::asleep;
  node_->notify();
}

const LockRequest& LocalQueue::Claim::lock_request() const noexcept { return node_->lock_request; }

bool LocalQueue::Claim::is_queued() const noexcept { return node_->is_queued_in_memcached; }

bool LocalQueue::Claim::deliver(Handoff handoff) {
  const MutexLock lock(queue_->mutex_);
  if (node_->state != Node::State::claimed) return false;
  node_->handoff = std::move(handoff);
  node_->state = Node::State::lock_delivered;
  node_->notify();
  return true;
}

}  // namespace memcachedlock::detail
