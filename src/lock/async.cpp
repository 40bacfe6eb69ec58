#include <fmt/format.h>

#include <utility>

#include "acquire/async_driver.hpp"
#include "acquire/single_acquire.hpp"
#include "memcachedlock/detail/async_acquire.hpp"
#include "memcachedlock/error.hpp"
#include "platform/thread_identity.hpp"
#include "waiting/lock_spec.hpp"

namespace memcachedlock::detail {

/// An operation on one lock object, which must not move until the operation ends.
class AsyncOperation::Task : public AsyncTask {
 public:
  template <class Result>
  class WithResult;

 protected:
  /// The thread that asked to release or extend its lock, and when.
  struct Asked {
    LockState::ThreadLife by = known_thread_life();  // the thread may end before the operation
    Clock::time_point at = Clock::now();             // a slow failure that ends later is shared

    /// Early enough to precede all waiters that are due. They may be many, and only poll.
    [[nodiscard]] Clock::time_point first_due() const { return at - std::chrono::hours(1); }
  };

  Task(BasicLock& lock, const Server& first) : AsyncTask(first), lock_(lock) {}

  BasicLock& lock_;
};

/// Keeps the completion function until it has been called.
template <class Result>
class AsyncOperation::Task::WithResult : public Task {
 protected:
  using Done = std::function<void(std::exception_ptr, Result)>;

  /// `result` is what the function gets in addition to an error.
  WithResult(BasicLock& lock, const Server& first, Done done, Result result)
      : Task(lock, first), result_(result), done_(std::move(done)) {}

  Result result_;

 private:
  void report(std::exception_ptr error) final { done_(std::move(error), result_); }
  void forget() noexcept final { done_ = nullptr; }

  Done done_;
};

AsyncOperation::AsyncOperation(std::shared_ptr<Task> task) : task_(std::move(task)) {}
AsyncOperation::~AsyncOperation() = default;
void AsyncOperation::start() { task_->start(); }
void AsyncOperation::cancel() noexcept { task_->cancel(); }
void AsyncOperation::forsake() noexcept { task_->forsake(); }
void AsyncOperation::abandon() noexcept { task_->abandon(); }

/// Drives an SingleAcquire, as BasicLock::acquire() does in a thread.
class AsyncAcquire::AcquireTask final : public Task::WithResult<bool> {
 public:
  AcquireTask(BasicLock& lock, Done done)
      : WithResult(lock, lock.lock_at().server(), std::move(done), false),
        spec_(lock.state_.shared_spec()) {}

  /// Call it before start(). The constructor can't do this, because it has no weak_from_this() yet.
  void begin(std::optional<std::chrono::nanoseconds> limit) {
    LockAt(spec_).server().acquiring().prepare();  // may throw, so before a level is counted
    entry_.emplace(lock_.state_, *spec_, true);
    result_ = entry_->is_unlocked();
    if (result_) return;
    must_have_it_ = !limit;
    if (!limit) limit = longest_wait(*spec_);
    acquisition_.emplace(spec_, entry_->hold(), Waiting::event_loop, limit, waker());
  }

 private:
  std::optional<Next> step() override {
    if (!acquisition_) return std::nullopt;
    try {
      if (const auto again = acquisition_->step(is_cancelled())) {
        return Next{*again, &acquisition_->server()};
      }
      result_ = acquisition_->acquired();
      if (!result_ && must_have_it_) raise_timed_out(LockAt(spec_));
    } catch (...) {
      leave();
      throw;
    }
    leave();
    return std::nullopt;
  }

  /// Leaves the queue before the end is reported. Makes no request, because other tasks wait for
  /// this thread.
  void leave() noexcept {
    acquisition_->abandon();
    acquisition_.reset();
    entry_.reset();
  }

  void end_with_process() override {
    if (!acquisition_) return;
    const std::string server = acquisition_->server().name();
    give_up();
    const std::string& key = spec_->key.text();
    throw Cancelled(fmt::format("waiting for \"{}\" was cancelled: the process ends", key), key,
                    server);
  }

  void give_up() noexcept override {
    if (acquisition_) acquisition_->give_up(GiveUp::cancelled);
    acquisition_.reset();
  }

  const SharedSpec spec_;
  bool must_have_it_ = false;  // as for lock(): a timeout is an error
  std::optional<LockState::Entry> entry_;
  std::optional<SingleAcquire> acquisition_;
};

AsyncAcquire::AsyncAcquire(BasicLock& lock, std::optional<std::chrono::nanoseconds> limit,
                           Done done)
    : AsyncOperation([&] {
        auto task = std::make_shared<AcquireTask>(lock, std::move(done));
        task->begin(limit);
        return task;
      }()) {}
AsyncAcquire::~AsyncAcquire() = default;

/// Releases one level of the lock that the asking thread holds.
class AsyncRelease::ReleaseTask final : public Task::WithResult<Release> {
 public:
  ReleaseTask(BasicLock& lock, Done done)
      : WithResult(lock, lock.lock_at().server(), std::move(done), Release::lost) {}

 private:
  std::optional<Next> step() override {
    const FailFastScope scope(asked_.at, QueueKind::one_thread);
    result_ = lock_.leave(asked_.by);
    return std::nullopt;
  }
  [[nodiscard]] Clock::time_point first_due() const override { return asked_.first_due(); }

  const Asked asked_;
};

AsyncRelease::AsyncRelease(BasicLock& lock, Done done)
    : AsyncOperation(std::make_shared<ReleaseTask>(lock, std::move(done))) {}
AsyncRelease::~AsyncRelease() = default;

/// Extends the lease of the lock that the asking thread holds.
class AsyncExtend::ExtendTask final : public Task::WithResult<bool> {
 public:
  ExtendTask(BasicLock& lock, Done done)
      : WithResult(lock, lock.lock_at().server(), std::move(done), false) {}

 private:
  std::optional<Next> step() override {
    const FailFastScope scope(asked_.at, QueueKind::one_thread);
    result_ = lock_.extend(asked_.by);
    return std::nullopt;
  }
  [[nodiscard]] Clock::time_point first_due() const override { return asked_.first_due(); }

  const Asked asked_;
};

AsyncExtend::AsyncExtend(BasicLock& lock, Done done)
    : AsyncOperation(std::make_shared<ExtendTask>(lock, std::move(done))) {}
AsyncExtend::~AsyncExtend() = default;

}  // namespace memcachedlock::detail
