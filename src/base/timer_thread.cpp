#include "base/timer_thread.hpp"

#include <unistd.h>

#include <algorithm>
#include <cstdlib>
#include <exception>
#include <iterator>
#include <map>

#include "base/process.hpp"
#include "base/signal_mask.hpp"

namespace memcachedlock::detail {

namespace {

thread_local const TimerThread* current = nullptr;

struct Threads {
  struct OfServer {
    TimerThread renewing;
    TimerThread acquiring;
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
    for (const auto thread : {&OfServer::acquiring, &OfServer::renewing}) {
      // All at once, so that a silent server does not use up the time of the others.
      for_each([&](OfServer& one) { (one.*thread).request_stop(); });
      for_each([&](OfServer& one) { (one.*thread).stop(true); });
    }
    notifying.stop(true);
    // Last, because it may have to cut off requests of the others. Not for good, because static
    // objects that end later may make requests too.
    prompt.stop(false);
  }

  Mutex mutex;
  std::map<std::string, OfServer> by_server MCL_GUARDED_BY(mutex);  // its nodes stay where they are
  TimerThread notifying;
  TimerThread prompt;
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

constexpr std::chrono::milliseconds look_interval{1};

// Longer than most requests take, so that a thread that was prepared for a request outlasts it.
constexpr std::chrono::seconds max_idle{10};

}  // namespace

TimerThread& TimerThread::renewing(const std::string& server) {
  return threads().of(server).renewing;
}
TimerThread& TimerThread::acquiring(const std::string& server) {
  return threads().of(server).acquiring;
}
TimerThread& TimerThread::prompt() { return threads().prompt; }
TimerThread& TimerThread::notifying() { return threads().notifying; }
bool TimerThread::is_background() noexcept { return current != nullptr; }
std::size_t TimerThread::count() noexcept { return threads().running.load(); }
bool TimerThread::is_current() const noexcept { return current == this; }
bool TimerThread::are_stopped() noexcept { return threads().stopped.load(); }
bool TimerThread::is_ending() noexcept { return current != nullptr && current->stopping_.load(); }

void TimerThread::prepare() {
  const MutexLock lock(mutex_);
  start();
}

void TimerThread::start() {
  wanted_ = Clock::now();
  if (thread_.joinable() || stopping_) return;
  const SignalMask none;  // inherited: signals are for the program's own threads
  thread_ = std::thread([this] { run(); });
  ++threads().running;
}

void* TimerThread::NodeAllocator::do_allocate(std::size_t size, std::size_t alignment) {
  if (size > sizeof(NodeMemory) || alignment > alignof(NodeMemory))
    std::terminate();  // no known standard library
  return std::exchange(next_, nullptr);
}

void TimerThread::insert(const std::shared_ptr<Task>& task, Times times) {
  rooms_.use(task->by_due_);
  const auto due = tasks_.emplace(times.due, task);
  rooms_.use(task->by_latest_);
  task->scheduled_ = Task::Scheduled{this, due, latest_.insert(times.latest)};
}

void TimerThread::remove(const std::shared_ptr<Task>& task) {
  tasks_.erase(task->scheduled_->due);
  latest_.erase(task->scheduled_->latest);
  task->scheduled_.reset();
}

bool TimerThread::schedule(const std::shared_ptr<Task>& task, Times times) {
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

void TimerThread::pass_time_with(const std::function<std::shared_ptr<IdleWork>()>& make) {
  const MutexLock lock(mutex_);
  if (idle_work_) return;
  wake();
  idle_work_ = make();
}

void TimerThread::wake() {
  if (idle_work_) idle_work_->interrupt();
  changed_.notify_one();
}

void TimerThread::sleep_until(Clock::time_point until) {
  asleep_until_ = until;
  if (const auto idle_work = idle_work_) {
    mutex_.unlock();
    try {
      idle_work->wait_until(until);
    } catch (const std::exception&) {  // no memory for a message
      std::this_thread::sleep_for(look_interval);
    }
    mutex_.lock();
  } else {
    changed_.wait_until(mutex_, until);
  }
  asleep_until_.reset();
}

std::size_t TimerThread::take_due(Clock::time_point now, std::span<std::shared_ptr<Task>> batch) {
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

void TimerThread::Task::on_time_together(Batch batch, std::chrono::milliseconds limit,
                                         std::span<std::optional<Times>> again) {
  for (std::size_t at = 0; at < batch.size(); ++at) again[at] = batch[at]->on_time(limit);
}

/// Calls the tasks, and schedules those again that ask for it.
void TimerThread::call(Batch batch, std::chrono::milliseconds limit) {
  const unsigned generation = process_generation();
  std::array<std::optional<Times>, largest_batch> again;
  try {
    batch.front()->on_time_together(batch, limit, std::span(again).first(batch.size()));
  } catch (const std::exception&) {  // no memory
    const auto soon = Clock::now() + rest_time;
    again.fill(Times::at(soon));
  }
  exit_if_forked(generation);
  for (std::size_t at = 0; at < batch.size(); ++at) {
    if (again[at] && !schedule(batch[at], *again[at])) {
      batch[at]->on_stop_together(batch.subspan(at, 1));
    }
  }
}

void TimerThread::cancel(const std::shared_ptr<Task>& task) {
  const MutexLock lock(mutex_);
  if (has(*task)) remove(task);
}

void TimerThread::request_stop() {
  const MutexLock lock(mutex_);
  stopping_ = true;
  wake();
}

void TimerThread::stop(bool for_good) {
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
  if (!for_good) stopping_ = false;
}

void TimerThread::exit_if_forked(unsigned generation) {
  if (generation != process_generation()) _exit(EXIT_SUCCESS);
}

void TimerThread::run() {
  current = this;
  Clock::time_point look_at{};
  mutex_.lock();
  while (!stopping_) {
    if (tasks_.empty()) {
      const auto until = wanted_ + max_idle;
      if (Clock::now() < until) {
        sleep_until(until);
        continue;
      }
      idle_work_.reset();
      thread_.detach();
      break;
    }
    const auto now = Clock::now();
    if (const auto due = tasks_.begin()->first; due > now) {
      // Without a pointer to the task, which may be cancelled meanwhile.
      sleep_until(std::min<Clock::time_point>(due, now + max_nap));
      continue;
    }
    if (idle_work_ && now >= look_at) {
      look_at = now + look_interval;
      const auto idle_work = idle_work_;
      mutex_.unlock();
      try {
        idle_work->look();               // which may bring a task forward
      } catch (const std::exception&) {  // no memory for a message
      }
      mutex_.lock();
      if (stopping_ || tasks_.empty()) continue;
    }
    std::array<std::shared_ptr<Task>, largest_batch> due;
    const Batch batch(due.data(), take_due(now, due));
    const auto next = latest_.empty() ? now + max_limit : *latest_.begin();
    const auto limit = std::chrono::ceil<std::chrono::milliseconds>(next - now);
    mutex_.unlock();
    call(batch, std::clamp<std::chrono::milliseconds>(limit, min_limit, max_limit));
    due.fill(nullptr);  // unlocked, because a task's destructor may make a request
    mutex_.lock();
  }
  while (!tasks_.empty()) {  // the process ends
    std::array<std::shared_ptr<Task>, largest_batch> left;
    const Batch batch(left.data(), take_due(Clock::time_point::max(), left));
    mutex_.unlock();
    batch.front()->on_stop_together(batch);
    left.fill(nullptr);
    mutex_.lock();
  }
  mutex_.unlock();
  --threads().running;
}

}  // namespace memcachedlock::detail
