// The acquire of one key, whether one server keeps it or a majority of three.
#pragma once

#include <algorithm>
#include <memory>
#include <new>
#include <optional>
#include <string_view>

#include "../lease/key_lease.hpp"
#include "../platform/process.hpp"
#include "../spec/lock_spec.hpp"
#include "memcachedlock/observer.hpp"
#include "memcachedlock/options.hpp"
#include "operation.hpp"

namespace memcachedlock::detail {

/// How an acquire has ended for one key.
struct KeyHold {
  enum class Kind {
    none,        ///< the key was not acquired
    acquired,    ///< `lease` is new
    reentered,   ///< the owner had `lease` before
    unprotected  ///< the work runs without the lock; `lease` is null, or was lost at an outer level
  };
  Kind kind = Kind::none;
  std::shared_ptr<KeyLease> lease;

  [[nodiscard]] bool is_locked() const noexcept {
    return kind == Kind::acquired || kind == Kind::reentered;
  }
};

/// Acquires one key, or enters it again. This class has the re-entry, the result and the events.
/// Its subclasses make the requests. When the acquire has ended, whatever it wrote to memcached is
/// held, handed to another thread, or being removed.
///
/// The observer hears at most once that the acquire waits, and if so, also how it ended.
class KeyAcquire : public Operation {
 public:
  ~KeyAcquire() override;

  /// Throws what BasicLock::lock() throws, except TimedOut.
  std::optional<NextStep> step(bool cancelled) final;
  /// Abandons the acquire, and reports its end if its wait was reported.
  void give_up(GiveUp reason) noexcept;
  /// Ends the wait of a soft lock without the key. `cycle` says which threads wait for which keys.
  void proceed_after_deadlock(std::string_view cycle);
  /// Before the first step: continues an earlier wait, so that the events cover both.
  void resume(Clock::time_point started, bool is_contended) noexcept {
    started_ = std::min(started_, started);
    is_contended_ = is_contended;
  }

  /// After the last step: the level, which the caller must leave unless its kind is `none`.
  [[nodiscard]] const KeyHold& result() const noexcept { return result_; }
  [[nodiscard]] bool is_contended() const noexcept { return is_contended_; }
  [[nodiscard]] Clock::time_point started() const noexcept { return started_; }
  /// Returns until when the acquire can't go on, because its server has restarted or is away.
  [[nodiscard]] std::optional<Clock::time_point> guarded_until() const {
    return guarded_until_ > Clock::now() ? std::optional(guarded_until_) : std::nullopt;
  }
  /// Returns the server that the next step asks.
  [[nodiscard]] virtual Server& server() const = 0;
  /// Returns the lock that was not free, for the error of a timeout.
  [[nodiscard]] virtual RoutedLock blocking_lock() const { return routed_lock(); }

 protected:
  /// Keeps references to `owner` and `wait`.
  KeyAcquire(const OwnerId& owner, WaitContext& wait);

  /// Does the work of step(). Observers are called only after it, because they may fork.
  virtual std::optional<NextStep> advance(bool cancelled) = 0;
  /// In a forked child: forgets all entries without removing them, because they are the parent's.
  virtual void reset_after_fork() noexcept = 0;
  /// Returns the lock at the server that events name.
  [[nodiscard]] virtual const RoutedLock& routed_lock() const noexcept = 0;

  /// Returns true in a new forked child, where the acquire begins anew.
  bool detect_fork() noexcept;
  enum class Reentry {
    none,     ///< the owner does not hold the key, or no longer
    busy,     ///< another thread of the owner resumes its reservation
    guarded,  ///< the level must wait for its restart guard, until guarded_until()
    paused,   ///< the same for the pause after a restart
    entered
  };
  /// Enters the key if the owner holds it already, or has it reserved. Throws LeaseLost,
  /// SlotsDiffer, WouldDeadlock, and what a request throws.
  [[nodiscard]] Reentry reenter();
  /// Ends the acquire with a new lease.
  void succeed(const std::shared_ptr<KeyLease>& lease);
  void proceed_unlocked(std::string_view why, std::shared_ptr<KeyLease> lost = nullptr);
  /// Ends the acquire unlocked, and adds the error that is being handled to WaitContext::deferred
  /// instead of reporting it. Returns false, and does nothing, if the outcome must be reported now.
  [[nodiscard]] bool defer_outcome() {
    if (wait_.deferred == nullptr) return false;
    try {
      wait_.deferred->push_back({routed_lock(), started_, is_contended_, std::current_exception()});
    } catch (const std::bad_alloc&) {
      return false;
    }
    result_ = {KeyHold::Kind::unprotected, nullptr};
    is_contended_ = false;
    return true;
  }

  void notify_contended();
  void notify_given_up(GiveUp reason, std::string_view detail = {});
  /// Warns once if a restart guard holds the lock back.
  void warn_of_guard();
  /// For OnUnavailable::retry.
  void warn_of_outage(const std::exception& error) const;

  [[nodiscard]] const LockSpec& spec() const noexcept { return *routed_lock(); }
  [[nodiscard]] WaitContext& wait() const noexcept { return wait_; }
  void set_guarded_until(Clock::time_point time) noexcept { guarded_until_ = time; }

 private:
  /// Ends the acquire as a further level of the owner's lease, which the ReentryTable has counted.
  /// Returns `none` if that lease has ended, and throws, as expose_to() does.
  [[nodiscard]] Reentry join(const std::shared_ptr<KeyLease>& held);
  /// Gives the lease the length and the restart guard that this level needs.
  [[nodiscard]] Reentry prepare_to_join(const std::shared_ptr<KeyLease>& held);
  /// Offers a new lease to the ReentryTable, and returns the one by which the owner holds the key.
  [[nodiscard]] std::shared_ptr<KeyLease> register_lease(const std::shared_ptr<KeyLease>& lease);
  void notify_end(EventKind kind, std::string_view detail = {}, GiveUp reason = GiveUp::none);
  void warn_of_self_wait();
  /// Warns once of a long wait while the thread holds another lock. May bring `due` forward for
  /// that.
  void warn_of_nested_wait(Clock::time_point& due);
  /// For Event::wait.
  [[nodiscard]] std::uint64_t wait_number() const noexcept;

  const OwnerId& owner_;
  WaitContext& wait_;
  Clock::time_point started_ = Clock::now();
  unsigned generation_ = process_generation();
  Clock::time_point guarded_until_{};
  bool is_contended_ = false;
  bool has_warned_of_guard_ = false;
  bool may_be_nested_ = true;            // false once that was warned of, or ruled out
  std::shared_ptr<KeyLease> own_lease_;  // for which this thread waits
  KeyHold result_;
};

}  // namespace memcachedlock::detail
