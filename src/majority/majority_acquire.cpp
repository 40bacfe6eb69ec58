#include "majority/majority_acquire.hpp"

#include <algorithm>
#include <utility>

#include "acquire/acquire_events.hpp"
#include "acquire/single_acquire.hpp"
#include "base/failure.hpp"
#include "cluster/server_poller.hpp"
#include "entry/lock_item.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

namespace {

constexpr std::chrono::milliseconds retry_interval{500};
constexpr std::chrono::milliseconds longest_wait_with_copies{500};

/// Extends what was acquired first. Returns false if a server has failed since.
bool is_extended(MajorityLease& majority) {
  try {
    return majority.extend_copies();
  } catch (const Error&) {
    return false;
  }
}

/// Whether the other servers may stand in for one with this error. An item that can't be read may
/// be the lock of an earlier version, whose holder knows of no other copies.
bool is_outage(const Error& error) {
  if (is_a<ServersDiffer>(error) || is_a<UnreadableItem>(error)) return false;
  return is_a<Unavailable>(error) || is_a<ServerError>(error);
}

/// One acquire. The destructor releases what was acquired, unless run() has returned it.
class AcquireMajority {
 public:
  AcquireMajority(const SharedSpec& whole, ThreadWait& wait) : whole_(whole), wait_(wait) {}
  ~AcquireMajority() {
    remove_now();
    poll_servers(whole_->cluster, whole_->options.timeout);  // however the acquire has ended
  }
  AcquireMajority(const AcquireMajority&) = delete;
  AcquireMajority& operator=(const AcquireMajority&) = delete;

  MajorityOrBusy run() try {
    for (auto began = Clock::now(); take_most(); began = Clock::now()) {
      if (auto majority = begin_holding(began)) {
        notices_.notify_end(EventKind::acquired);
        return {std::move(majority), busy_};
      }
      remove_now();
      if (wait_.is_over()) break;
      if (has_yielded_) continue;  // the copies that were given back may be free now
      // Some servers are silent, or grant no locks yet after a restart: try again after a pause.
      wait_.pause_until(std::min(guarded_until_, Clock::now() + retry_interval));
    }
    notices_.notify_given_up(GiveUp::timed_out);
    return {nullptr, busy_};
  } catch (const Error& error) {
    notices_.notify_given_up(is_a<Cancelled>(error)     ? GiveUp::cancelled
                             : is_a<SlotsDiffer>(error) ? GiveUp::refused
                                                        : GiveUp::unavailable);
    throw;
  }

 private:
  /// Returns null if the copies are no majority.
  std::shared_ptr<MajorityLease> begin_holding(Clock::time_point began) {
    if (!has_most()) return nullptr;
    auto majority = std::make_shared<MajorityLease>(whole_, held_);
    // After a wait, the first leases may have nearly ended, so all are extended. A process that was
    // paused may have lost them.
    const bool is_fresh = Clock::now() - began < whole_->options.timeout / 2;
    if (!(is_fresh || is_extended(*majority)) || !majority->begin()) return nullptr;
    held_ = {};
    return majority;
  }
  [[nodiscard]] bool has_most() const { return majority_lease(held_).count() > 0; }

  /// Asks the servers in turn, until most are locked. Returns false if another client holds the
  /// lock at one of them and no time is left to wait.
  bool take_most() {
    guarded_until_ = Clock::time_point::max();
    has_waited_ = has_yielded_ = false;
    std::size_t away = 0;
    for (std::size_t at = 0; at < copies && !has_most(); ++at) {
      const LockAt copy(copy_spec(*whole_, at, RestartGuard::strict));
      const auto began = Clock::now();
      try {
        // try_lock() stops at a held copy, too. Otherwise two clients might get one copy each, and
        // both fail.
        const bool goes_on = take(copy, held_[at]);
        if (!held_[at]) busy_ = copy;
        if (!goes_on) return false;
      } catch (const Error& error) {
        if (!is_outage(error)) throw;
        watch_if_slow(copy, began);
        if (++away <= copies - most_copies) continue;
        if (!has_waited_ || wait_.is_over()) throw;
        return true;  // servers that failed before the wait may answer again
      }
    }
    return true;
  }

  /// Locks the key at one server. Returns false if another client holds it. If the server grants no
  /// locks yet after a restart, returns true without the lock.
  bool take(const LockAt& copy, std::shared_ptr<SingleLease>& held) {
    throw_if_silent(copy);
    Hold hold;
    SingleAcquire next(copy.spec(), hold, wait_);
    // If this wait lasts, the holder of the lock lacks the copies that this waiter has. The waiter
    // then gives them back, because the holder needs them to survive a failure.
    const auto keeps_until = Clock::now() + longest_wait_with_copies;
    for (;;) {
      const auto until = next.step(wait_.is_cancelled());
      if (const auto guarded = next.guarded_until()) {
        guarded_until_ = std::min(guarded_until_, *guarded);
        return true;
      }
      if (next.acquired()) break;
      notices_.notify_contended();
      if (!until) return false;
      has_waited_ = true;
      const bool keeps = Clock::now() < keeps_until;
      if (!keeps && held_ != HeldCopies{}) {
        remove_now();
        has_yielded_ = true;
      }
      wait_.sleep_until(keeps ? std::min(*until, keeps_until) : *until, next.notification_socket());
    }
    held = hold.holding;
    return true;
  }

  void remove_now() noexcept {
    for (std::size_t at = copies; at-- > 0;) {
      if (held_[at]) std::exchange(held_[at], nullptr)->remove_now();
    }
  }

  const SharedSpec& whole_;
  ThreadWait& wait_;
  const LockAt first_{whole_};  // for observers
  const Hold none_;
  AcquireEvents notices_{first_, none_};
  HeldCopies held_;
  LockAt busy_{whole_};
  bool has_waited_ = false;
  bool has_yielded_ = false;  // whether copies were given back during a wait
  Clock::time_point guarded_until_{};
};

}  // namespace

MajorityOrBusy acquire_majority(const SharedSpec& whole, ThreadWait& wait) {
  return AcquireMajority(whole, wait).run();
}

}  // namespace memcachedlock::detail
