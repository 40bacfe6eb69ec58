#include "scheduler.hpp"

#include <unistd.h>

#include <algorithm>
#include <cassert>
#include <cstdlib>
#include <exception>
#include <iterator>
#include <map>

#include "process.hpp"
#include "thread_guards.hpp"

namespace memcachedlock::detail {

namespace {

thread_local const Scheduler* current = nullptr;

struct Threads {
  struct OfServer {
    Scheduler renewing;
    Scheduler acquiring;
    Scheduler checking;
  };
  OfServer& of(const std::string& server) {
    const MutexLock lock(mutex);
    return by_server[server];
  }
  /// Calls `f` without the mutex, because `f` may wait for a thread that needs it.
  template <class F>
  void for_each(const F& f) MCL_NO_ANALYSIS {
    mutex.lock();
    for (auto& [server, one] : by_server) {  // nothing is ever erased
      mutex.unlock();
      f(one);
      mutex.lock();
    }
    mutex.unlock();
  }
  void stop_all() {
    stopped.store(true);
    for (const auto thread : {&OfServer::acquiring, &OfServer::renewing, &OfServer::checking}) {
      // All at once, so that an unresponsive server does not use up the time of the others.
      for_each([&](OfServer& one) { (one.*thread).request_stop(); });
      for_each([&](OfServer& one) { (one.*thread).stop(Scheduler::Stop::permanent); });
    }
    notifying.stop(Scheduler::Stop::permanent);
    // The watchdog stops last, because it may have to cut off requests of the other threads. It can
    // start again, because static objects that end later may make requests too.
    watchdog.stop(Scheduler::Stop::temporary);
  }

  Mutex mutex;
  std::map<std::string, OfServer> by_server MCL_GUARDED_BY(mutex);  // its nodes stay where they are
  Scheduler notifying;
  Scheduler watchdog;
  std::atomic<bool> stopped = false;
  std::atomic<std::size_t> running = 0;
};

Threads& threads() {
  // Never destroyed, because locks of static storage may be released after all our destructors.
  static constinit PerProcessForever<Threads> all;
  static std::atomic<bool> is_registered{false};
  if (!is_registered.exchange(true)) {
    std::atexit([] {
      if (Threads* mine = all.find()) mine->stop_all();
    });
  }
  return all.get();
}

constexpr std::chrono::milliseconds min_limit{5};
constexpr std::chrono::hours max_limit{1};

constexpr std::chrono::milliseconds idle_poll_interval{1};

// Longer than most requests take, so that a thread that was prepared for a request outlasts it.
constexpr std::chrono::seconds max_idle{10};

}  // namespace

Scheduler& Scheduler::renewing(const std::string& server) { return threads().of(server).renewing; }
Scheduler& Scheduler::acquiring(const std::string& server) {
  return threads().of(server).acquiring;
}
Scheduler& Scheduler::checking(const std::string& server) { return threads().of(server).checking; }
Scheduler& Scheduler::watchdog() { return threads().watchdog; }
Scheduler& Scheduler::notifying() { return threads().notifying; }
bool Scheduler::is_background() noexcept { return current != nullptr; }
std::size_t Scheduler::count() noexcept { return threads().running.load(); }
void Scheduler::count_other_thread(bool runs) noexcept {
  runs ? ++threads().running : --threads().running;
}
bool Scheduler::is_current() const noexcept { return current == this; }
bool Scheduler::are_stopped() noexcept { return threads().stopped.load(); }
bool Scheduler::is_ending() noexcept { return current != nullptr && current->stopping_.load(); }

void Scheduler::prepare() {
  const MutexLock lock(mutex_);
  start();
}

void Scheduler::start() {
  wanted_ = Clock::now();
  if (thread_.joinable() || stopping_) return;
  const SignalMask none;  // the new thread inherits the mask, and so gets no signals
  thread_ = std::thread([this] { run(); });
  ++threads().running;
}

void* Scheduler::NodeAllocator::do_allocate(std::size_t size, std::size_t alignment) {
  if (size > sizeof(NodeMemory) || alignment > alignof(NodeMemory))
    std::terminate();  // no known standard library has such nodes
  return std::exchange(next_, nullptr);
}

void Scheduler::insert(const std::shared_ptr<Task>& task, Times times) {
  assert(!has(*task));
  nodes_.use(task->by_due_);
  const auto due = tasks_.emplace(times.due, task);
  nodes_.use(task->by_latest_);
  task->scheduled_ = Task::Scheduled{this, due, latest_.insert(times.latest)};
}

void Scheduler::remove(const std::shared_ptr<Task>& task) {
  assert(has(*task));
  tasks_.erase(task->scheduled_->due);
  latest_.erase(task->scheduled_->latest);
  task->scheduled_.reset();
}

bool Scheduler::schedule(const std::shared_ptr<Task>& task, Times times) {
  const MutexLock lock(mutex_);
  if (stopping_) return false;
  start();
  if (has(*task)) {
    times.due = std::min(times.due, task->scheduled_->due->first);
    times.latest = std::min(times.latest, *task->scheduled_->latest);
    remove(task);
  }
  insert(task, times);
  // If the thread wakes in time anyway, as for a task that was cancelled, it can sleep on.
  if (asleep_until_ && times.due < *asleep_until_) wake();
  return true;
}

void Scheduler::set_idle_handler(const std::function<std::shared_ptr<IdleHandler>()>& make) {
  const MutexLock lock(mutex_);
  if (idle_handler_) return;
  wake();
  idle_handler_ = make();
}

void Scheduler::wake() {
  if (idle_handler_) idle_handler_->interrupt();
  changed_.notify_one();
}

void Scheduler::sleep_until(Clock::time_point until) {
  asleep_until_ = until;
  if (const auto handler = idle_handler_) {
    mutex_.unlock();
    try {
      handler->wait_until(until);
    } catch (const std::exception&) {  // no memory for a message
      std::this_thread::sleep_for(idle_poll_interval);
    }
    mutex_.lock();
  } else {
    changed_.wait_until(mutex_, until);
  }
  asleep_until_.reset();
}

std::size_t Scheduler::pop_due(Clock::time_point now, std::span<std::shared_ptr<Task>> batch) {
  assert(!tasks_.empty() && !batch.empty());
  std::size_t size = 0;
  auto first = tasks_.begin();
  while (first != tasks_.end() && first->first <= now && first->second->can_wait()) ++first;
  if (first == tasks_.end() || first->first > now) first = tasks_.begin();
  batch[size++] = first->second;
  const void* const group = batch.front()->group();
  for (auto at = std::next(first);
       group != nullptr && at != tasks_.end() && at->first <= now && size < batch.size(); ++at) {
    if (at->second->group() == group) batch[size++] = at->second;
  }
  for (const auto& task : batch.first(size)) remove(task);
  return size;
}

void Scheduler::Task::run_batch(Batch batch, std::chrono::milliseconds limit,
                                std::span<std::optional<Times>> again) {
  for (std::size_t at = 0; at < batch.size(); ++at) again[at] = batch[at]->run(limit);
}

/// Calls the tasks, and schedules those again that ask for it.
void Scheduler::call(Batch batch, std::chrono::milliseconds limit) {
  const unsigned generation = process_generation();
  std::array<std::optional<Times>, largest_batch> again;
  try {
    batch.front()->run_batch(batch, limit, std::span(again).first(batch.size()));
  } catch (const std::exception&) {  // no memory
    const auto soon = Clock::now() + retry_backoff;
    again.fill(Times::at(soon));
  }
  exit_if_forked(generation);
  for (std::size_t at = 0; at < batch.size(); ++at) {
    if (again[at] && !schedule(batch[at], *again[at])) {
      batch[at]->on_stop_batch(batch.subspan(at, 1));
    }
  }
}

void Scheduler::cancel(const std::shared_ptr<Task>& task) {
  const MutexLock lock(mutex_);
  if (has(*task)) remove(task);
}

void Scheduler::request_stop() {
  const MutexLock lock(mutex_);
  stopping_ = true;
  wake();
}

void Scheduler::stop(Stop kind) {
  request_stop();
  std::thread thread;
  {
    const MutexLock lock(mutex_);
    thread.swap(thread_);
  }
  if (thread.joinable()) {
    if (thread.get_id() == std::this_thread::get_id()) {
      thread.detach();  // a task in this thread has called exit()
    } else {
      thread.join();
    }
  }
  if (kind == Stop::temporary) stopping_ = false;
}

void Scheduler::exit_if_forked(unsigned generation) {
  if (generation != process_generation()) _exit(EXIT_SUCCESS);
}

void Scheduler::run() {
  current = this;
  Clock::time_point next_idle_poll{};
  mutex_.lock();
  while (!stopping_) {
    if (tasks_.empty()) {
      const auto until = wanted_ + max_idle;
      if (Clock::now() < until) {
        sleep_until(until);
        continue;
      }
      idle_handler_.reset();
      thread_.detach();
      break;
    }
    const auto now = Clock::now();
    if (const auto due = tasks_.begin()->first; due > now) {
      // The thread sleeps without a pointer to the task, which may be cancelled meanwhile.
      sleep_until(std::min<Clock::time_point>(due, now + max_sleep));
      continue;
    }
    if (idle_handler_ && now >= next_idle_poll) {
      next_idle_poll = now + idle_poll_interval;
      const auto handler = idle_handler_;
      mutex_.unlock();
      try {
        handler->poll();                 // may reschedule a task for an earlier time
      } catch (const std::exception&) {  // no memory for a message
      }
      mutex_.lock();
      if (stopping_ || tasks_.empty()) continue;
    }
    std::array<std::shared_ptr<Task>, largest_batch> due;
    const Batch batch(due.data(), pop_due(now, due));
    const auto next = latest_.empty() ? now + max_limit : *latest_.begin();
    const auto limit = std::chrono::ceil<std::chrono::milliseconds>(next - now);
    mutex_.unlock();
    call(batch, std::clamp<std::chrono::milliseconds>(limit, min_limit, max_limit));
    due.fill(nullptr);  // unlocked, because a task's destructor may make a request
    mutex_.lock();
  }
  while (!tasks_.empty()) {  // the process ends
    std::array<std::shared_ptr<Task>, largest_batch> left;
    const Batch batch(left.data(), pop_due(Clock::time_point::max(), left));
    mutex_.unlock();
    batch.front()->on_stop_batch(batch);
    left.fill(nullptr);
    mutex_.lock();
  }
  mutex_.unlock();
  --threads().running;
}

}  // namespace memcachedlock::detail
