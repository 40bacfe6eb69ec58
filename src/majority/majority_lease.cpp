#include "majority/majority_lease.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <exception>
#include <utility>

#include "acquire/async_driver.hpp"
#include "acquire/single_acquire.hpp"
#include "base/event_buffer.hpp"
#include "cluster/server_poller.hpp"
#include "lease/reentry_table.hpp"
#include "memcachedlock/detail/fence.hpp"
#include "memcachedlock/error.hpp"
#include "platform/thread_guards.hpp"

namespace memcachedlock::detail {

using std::chrono::milliseconds;

namespace {

constexpr milliseconds check_interval{500};

}  // namespace

SharedSpec copy_spec(const LockSpec& whole, std::size_t at, RestartGuard guard) {
  LockOptions options = whole.options;
  options.majority = true;
  options.renew = false;
  options.restart_guard = guard;
  Key key = whole.key.copy(whole.cluster->options().prefix, static_cast<int>(at));
  return std::make_shared<const LockSpec>(whole.cluster, std::move(key), options, LockType::lock);
}

milliseconds majority_lease(const HeldCopies& held) {
  std::array<milliseconds, copies> all{};
  std::transform(held.begin(), held.end(), all.begin(),
                 [](const auto& copy) { return copy ? copy->remaining() : milliseconds(0); });
  std::sort(all.begin(), all.end());
  return all[copies - most_copies];
}

void throw_if_silent(const LockAt& copy) {
  const std::string& name = copy.server().name();
  if (!copy.server().health().is_avoided()) return;
  throw Unavailable(name + " has not answered lately", copy->key.text(), name);
}

void watch_if_slow(const LockAt& copy, Clock::time_point began) noexcept {
  if (!copy.server().took_long(Clock::now() - began)) return;
  poll_unresponsive_server(copy->cluster, copy.server(), copy->options.timeout);
}

/// Acquires a missing copy for the holder of the others, in the background thread of the copy's
/// server.
///
/// After a restart, the copy is acquired at once, before a waiting client can get it. It counts
/// only once the restart guard is open, because leases from before may run until then.
class MajorityLease::ReacquireTask final : public AsyncTask {
 public:
  ReacquireTask(std::shared_ptr<MajorityLease> whose, std::size_t which, const LockAt& copy)
      : AsyncTask(copy.server()), whose_(std::move(whose)), which_(which), spec_(copy.spec()) {}

 private:
  std::optional<Next> step() override {
    const EventBuffer late;
    try {
      if (!whose_->owns()) return leave();
      if (!has_copy()) {
        if (!acquisition_) {
          hold_ = {};
          acquisition_.emplace(spec_, hold_, Waiting::event_loop, std::nullopt, waker());
        }
        if (const auto due = acquisition_->step(false)) return Next{*due, &acquisition_->server()};
        acquisition_.reset();
        if (whose_->renews_) whose_->renew(*hold_.holding);
      }
      const Admission now = spec_->cluster->prepare(hold_.holding->lock_at().server(), spec_->key,
                                                    spec_->options.timeout, RestartGuard::strict);
      if (now.open) return whose_->add(which_, hold_.holding) ? std::nullopt : leave();
    } catch (const std::exception&) {  // no answer, or no memory
      acquisition_.reset();
    }
    const LockAt copy = has_copy() ? hold_.holding->lock_at() : LockAt(spec_);
    return Next{Clock::now() + check_interval, &copy.server()};
  }
  void end_with_process() override { (void)leave(); }

  [[nodiscard]] bool has_copy() const { return hold_.holding && hold_.holding->owns(); }
  std::optional<Next> leave() {
    acquisition_.reset();
    if (hold_.holding) hold_.holding->remove_async();
    return std::nullopt;
  }

  const std::shared_ptr<MajorityLease> whose_;
  const std::size_t which_;
  const SharedSpec spec_;
  Hold hold_;
  std::optional<SingleAcquire> acquisition_;
};

MajorityLease::MajorityLease(SharedSpec whole, HeldCopies held)
    : whole_(std::move(whole)), limit_(limit_of(whole_->options)), held_(std::move(held)) {
  for (std::size_t at = 0; at < copies; ++at) {
    if (held_[at] && held_[at]->owns()) tokens_[at] = held_[at]->fencing_token();
  }
}

/// The constructor has read the fencing tokens before this check. So the holder has the tokens of a
/// majority, even if the process was stopped in between.
bool MajorityLease::begin() {
  if (!owns()) return false;
  for (const auto& copy : held()) {
    if (copy) copy->note_acquired();  // LockOptions::at_least counts from when all are held
  }
  renew_as_asked(whole_->options);
  return true;
}

bool MajorityLease::enter_again(const LockSpec& inner) {
  if (generation_ != process_generation()) return false;  // an observer has forked
  {
    const MutexLock lock(mutex_);
    if (levels_ == 0) return false;
    if (is_over_ || majority_lease(held_).count() == 0) throw lost_further_out(LockAt(whole_));
    if (!whole_->covers(inner)) raise_not_covered(LockAt(whole_), inner);
    ++levels_;
  }
  try {
    renew_as_asked(inner.options);
  } catch (const std::exception&) {  // no thread: the lease ends in time, and the loss is reported
  }
  return true;
}

/// The first level that asks for renewal begins it, and its LockOptions::max_hold counts.
void MajorityLease::renew_as_asked(const LockOptions& options) {
  if (!options.renew || renews_.exchange(true)) return;
  limit_.store(limit_of(options));
  for (const auto& copy : held()) {
    if (copy) renew(*copy);
  }
  watch();
}

/// Renews the copy as long as LockOptions::max_hold allows for the whole lock.
void MajorityLease::renew(SingleLease& copy) const {
  LockOptions options;
  if (const auto limit = limit_.load(); limit != Clock::time_point::max()) {
    const auto left = std::chrono::floor<milliseconds>(limit - Clock::now());
    options.max_hold = std::max(left, milliseconds(1));
  }
  copy.renew_from_now_on(options);
}

milliseconds MajorityLease::remaining() const {
  if (generation_ != process_generation()) return milliseconds(0);
  const MutexLock lock(mutex_);
  if (is_over_) return milliseconds(0);
  const milliseconds time = majority_lease(held_);
  promised_until_ = std::max<Clock::time_point>(promised_until_, Clock::now() + time);
  return time;
}

HeldCopies MajorityLease::held() const {
  const MutexLock lock(mutex_);
  return held_;
}

FencingToken MajorityLease::fencing_token(std::string_view /*key*/) const {
  throw InvalidKey(fmt::format("\"{}\" has a token at each of its servers: give the lease to "
                               "fence(), or use fencing_tokens()",
                               whole_->key.text()),
                   whole_->key.text());
}

std::map<std::string, FencingToken> MajorityLease::fencing_tokens() const {
  std::map<std::string, FencingToken> all;
  const std::array<std::string, copies> names = token_names(whole_->key.given());
  for (std::size_t at = 0; at < copies; ++at) all.emplace(names[at], tokens_[at]);
  return all;
}

void MajorityLease::watch() const {
  if (is_watched_.exchange(true)) return;
  try {
    const auto self = std::const_pointer_cast<MajorityLease>(shared_from_this());
    Scheduler::notifying().schedule(self, next_check());
  } catch (const std::exception&) {  // no thread: lost() tries again
    is_watched_.store(false);
  }
}

std::stop_token MajorityLease::lost() const {
  if (generation_ != process_generation()) return stopped_token();
  watch();
  const MutexLock lock(mutex_);
  return loss_.token(levels_ > 0 && (is_over_ || majority_lease(held_).count() == 0));
}

/// Ends the holding if the majority is about to be lost. Returns whether it goes on.
bool MajorityLease::stands() {
  {
    const MutexLock lock(mutex_);
    if (is_over_) return false;
    if (majority_lease(held_) > loss_margin(whole_->options.timeout)) return true;
    is_over_ = true;
  }
  end_reacquires();
  announce_loss();
  return false;
}

/// Gives up the copies of a lost lock, but not before the end of the lease that the holder knows,
/// because it may still be at work. Returns when to call again.
std::optional<Scheduler::Times> MajorityLease::withdraw_after_lease() {
  HeldCopies rest;
  {
    const MutexLock lock(mutex_);
    if (held_ != rest && Clock::now() < promised_until_) return Times::at(promised_until_);
    rest.swap(held_);
  }
  for (const auto& copy : rest) {
    if (copy) copy->remove_async();
  }
  return std::nullopt;
}

std::optional<Scheduler::Times> MajorityLease::run(milliseconds /*limit*/) {
  if (!stands()) return withdraw_after_lease();
  if (renews_) reacquire_missing();
  return next_check();
}

void MajorityLease::announce_loss() {
  if (!loss_.give()) return;
  const bool is_at_limit = Clock::now() + loss_margin(whole_->options.timeout) >= limit_.load();
  notify(EventKind::lost, is_at_limit ? "it was held as long as LockOptions::max_hold allows" : "");
}

Scheduler::Times MajorityLease::next_check() const {
  const milliseconds lease = whole_->options.timeout;
  const auto pause = std::min({lease / 12, check_interval, remaining() - loss_margin(lease)});
  return Times::at(Clock::now() + pause);
}

void MajorityLease::reacquire_missing() {
  if (Clock::now() >= limit_.load()) return;
  for (std::size_t at = 0; at < copies; ++at) {
    std::shared_ptr<ReacquireTask> task;
    {
      const MutexLock lock(mutex_);
      if (is_over_ || !reacquire_tasks_[at].expired() || (held_[at] && held_[at]->owns())) continue;
      const auto now = Clock::now();
      if (missed_[at] == Clock::time_point{}) missed_[at] = now;
      const auto renewals = whole_->options.timeout / 3 + check_interval;
      if (held_[at] && now < missed_[at] + renewals) continue;
      const LockAt copy(copy_spec(*whole_, at, RestartGuard::off));
      reacquire_tasks_[at] = task = std::make_shared<ReacquireTask>(shared_from_this(), at, copy);
    }
    task->start();
  }
}

bool MajorityLease::add(std::size_t at, const std::shared_ptr<SingleLease>& copy) {
  const MutexLock lock(mutex_);
  if (is_over_ || majority_lease(held_).count() == 0) return false;
  held_[at] = copy;
  missed_[at] = {};
  return true;
}

void MajorityLease::end_reacquires() noexcept {
  std::array<std::weak_ptr<ReacquireTask>, copies> all;
  {
    const MutexLock lock(mutex_);
    all.swap(reacquire_tasks_);
  }
  for (const auto& one : all) {
    if (const auto task = one.lock()) task->cancel();
  }
}

/// Releases the first copy last, because a waiter that gets it then finds the others free.
Release MajorityLease::release(bool awaits) noexcept {
  if (generation_ != process_generation()) return Release::lost;
  const KeepErrno unchanged;
  const bool in_time = owns();
  HeldCopies all;
  {
    const MutexLock lock(mutex_);
    if (--levels_ > 0) return in_time ? Release::released : Release::lost;
    is_over_ = true;
    all.swap(held_);
  }
  end_reacquires();
  if (is_watched_.load()) Scheduler::notifying().cancel(shared_from_this());
  std::array<std::optional<Release>, copies> outcomes;
  for (std::size_t at = copies; at-- > 0;) {
    if (!all[at]) continue;
    if (in_time && all[at]->owns()) {
      outcomes[at] = release_copy(*all[at], awaits);
    } else {
      all[at]->remove_async();  // its server may be silent
    }
  }
  const auto count = [&](Release one) { return std::ranges::count(outcomes, one); };
  // One lost entry counts as a restart of its server, whose guard has kept others out.
  if (!in_time || count(Release::lost) > count(Release::released)) {
    announce_loss();
    return Release::lost;
  }
  const Release outcome =
      count(Release::unavailable) > 1 ? Release::unavailable : Release::released;
  notify(EventKind::released, {}, outcome);
  return outcome;
}

Release MajorityLease::release_copy(SingleLease& copy, bool awaits) noexcept {
  const auto began = Clock::now();
  try {
    if (copy.lock_at().server().health().is_avoided() && copy.release_async())
      return Release::unavailable;
    if (!awaits) copy.unlock();
    const Release outcome = awaits ? copy.release() : Release::released;
    if (outcome == Release::unavailable) watch_if_slow(copy.lock_at(), began);
    return outcome;
  } catch (const std::exception&) {  // the copy is free when its lease ends
    return Release::unavailable;
  }
}

bool MajorityLease::extend() {
  if (!owns()) return false;
  limit_.store(limit_of(whole_->options));
  reacquire_missing();  // so that the next call succeeds if a server has failed
  if (!extend_copies()) return false;
  notify(EventKind::extended);
  return true;
}

bool MajorityLease::extend_copies() {
  std::exception_ptr error;
  std::size_t extended = 0;
  for (const auto& copy : held()) {
    if (!copy) continue;
    const auto began = Clock::now();
    try {
      throw_if_silent(copy->lock_at());
      if (copy->extend(whole_->options.timeout)) ++extended;
    } catch (const Error&) {
      watch_if_slow(copy->lock_at(), began);
      error = std::current_exception();
    }
  }
  if (extended >= most_copies && owns()) return true;
  if (error && owns()) std::rethrow_exception(error);
  return false;
}

void MajorityLease::waive_at_least() {
  for (const auto& copy : held()) {
    if (copy) copy->waive_at_least();
  }
}

void MajorityLease::notify(EventKind kind, std::string_view detail,
                           Release outcome) const noexcept {
  Event event;
  event.kind = kind;
  event.detail = detail;
  event.duration = Clock::now() - since_;
  event.release = outcome;
  LockAt(whole_).notify(event);
}

}  // namespace memcachedlock::detail
