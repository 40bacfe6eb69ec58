// Lets threads share a request while all connections are in use.
//
// A shared request has the writes of its callers, and one `gets`. Each caller acts on its own part
// of the answer, or gets the error with its own key. A `cas` with a reply can't be shared, so
// release() then reads first, and removes by a second shared request.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <exception>
#include <list>
#include <span>

#include "../platform/clock.hpp"
#include "../platform/mutex.hpp"
#include "../platform/semaphore.hpp"
#include "wait_limit.hpp"

namespace memcachedlock::detail {

/// Whether a job should be sent as soon as possible, or with the least work.
enum class OptimizeFor { latency, throughput };

/// Up to `lanes` threads send at a time. Further threads queue, and the first of them then sends as
/// many jobs as fit: the sum of their size() is at most `most`. Jobs that favour throughput use a
/// quarter of the lanes, and the others only for full batches. There is no thread or timer.
///
/// Thread safe. The threads must not be cancelled.
template <class Job, std::size_t most>
class Combiner {
 public:
  explicit Combiner(std::size_t lanes) : lanes_(lanes) {}

  /// Whether a job would have to queue.
  [[nodiscard]] bool is_busy(OptimizeFor optimize_for) const noexcept {
    return senders_.load() >= lanes_for(optimize_for);
  }

  /// Returns true once this or another thread has called its `send` with `job` among a span of
  /// jobs, and throws what that call has thrown. Returns false if no call has begun within `limit`.
  template <class Send>
  bool run(Job& job, OptimizeFor optimize_for, const WaitLimit& limit, const Send& send) {
    Waiter self(job, optimize_for);
    if (!enter(self) && !wait(self, limit)) return false;
    if (!self.is_sent) lead(self, send);
    if (self.error) std::rethrow_exception(self.error);
    return true;
  }

 private:
  struct Waiter {
    Waiter(Job& its_job, OptimizeFor its_favour) : job(its_job), optimize_for(its_favour) {}
    Job& job;
    const OptimizeFor optimize_for;
    Semaphore woken;
    bool is_sent = false;  // a thread that is woken without this has got a lane
    std::exception_ptr error;
  };

  [[nodiscard]] std::size_t lanes_for(OptimizeFor optimize_for) const noexcept {
    return optimize_for == OptimizeFor::latency ? lanes_ : 1 + (lanes_ - 1) / 4;
  }

  [[nodiscard]] bool has_lane_for(const Waiter& waiter) const MCL_REQUIRES(mutex_) {
    return !is_busy(queue_.size() >= most ? OptimizeFor::latency : waiter.optimize_for);
  }

  /// Takes a lane, or else joins the queue and returns false.
  bool enter(Waiter& self) {
    const MutexLock lock(mutex_);
    if (!has_lane_for(self)) {
      queue_.push_back(&self);
      return false;
    }
    ++senders_;
    return true;
  }

  bool wait(Waiter& self, const WaitLimit& limit) {
    for (auto now = Clock::now(); now < limit.end(); now = Clock::now()) {
      if (self.woken.wait_for(limit.end() - now)) return true;
    }
    if (const MutexLock lock(mutex_); queue_.remove(&self) != 0) return false;
    self.woken.wait();  // the job is being sent, within the limit of that request
    return true;
  }

  template <class Send>
  void lead(Waiter& self, const Send& send) {
    std::array<Waiter*, most> batch;  // NOLINT(*-member-init): only `count` are used
    std::array<Job*, most> jobs;      // NOLINT(*-member-init)
    batch[0] = &self;
    std::size_t count = 1;
    std::size_t size = self.job.size();
    for (const MutexLock lock(mutex_); !queue_.empty(); queue_.pop_front()) {
      size += queue_.front()->job.size();
      if (size > most) break;
      batch[count++] = queue_.front();
    }
    for (std::size_t at = 0; at < count; ++at) jobs[at] = &batch[at]->job;
    try {
      send(std::span<Job* const>(jobs.data(), count));
    } catch (const std::exception&) {
      self.error = std::current_exception();
    }
    if (Waiter* const next = pass_lane()) next->woken.post();
    for (Waiter* const other : std::span(batch).subspan(1, count - 1)) {
      other->is_sent = true;
      other->error = self.error;
      other->woken.post();
    }
  }

  /// Returns the waiter that gets the caller's lane; null if the lane is free now.
  Waiter* pass_lane() {
    const MutexLock lock(mutex_);
    --senders_;
    if (queue_.empty() || !has_lane_for(*queue_.front())) return nullptr;
    ++senders_;
    Waiter* const next = queue_.front();
    queue_.pop_front();
    return next;
  }

  const std::size_t lanes_;
  Mutex mutex_;
  std::list<Waiter*> queue_ MCL_GUARDED_BY(mutex_);
  std::atomic<std::size_t> senders_{0};  // changed under the mutex
};

}  // namespace memcachedlock::detail
