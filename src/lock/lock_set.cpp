#include "memcachedlock/lock_set.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <list>
#include <numeric>
#include <system_error>
#include <utility>

#include "acquire/single_acquire.hpp"
#include "acquire/thread_driver.hpp"
#include "lease/reentry_table.hpp"
#include "lease/set_lease.hpp"
#include "lease/single_lease.hpp"
#include "lock/checked.hpp"
#include "lock/majority_reentry.hpp"
#include "lock/refused_lease.hpp"
#include "lock/set_hold.hpp"
#include "lock/thread_turn.hpp"
#include "majority/majority_acquire.hpp"
#include "memcachedlock/detail/lock_state.hpp"
#include "memcachedlock/error.hpp"
#include "platform/thread_guards.hpp"
#include "platform/thread_identity.hpp"
#include "waiting/lock_spec.hpp"

namespace memcachedlock {

using detail::Clock;
using detail::known_thread_life;
using detail::SingleAcquire;
using detail::SingleLease;
using detail::Whose;
using std::chrono::milliseconds;

using detail::SetHold;

struct LockSet::State {
  class Entry;
  class Acquire;
  using Holds = detail::HoldsOfThreads<SetHold>;

  [[nodiscard]] const detail::LockSpec& first() const { return *specs.front(); }
  /// Returns the lease of the latest hold; null if there is none.
  [[nodiscard]] std::shared_ptr<const detail::LeaseView> joint(Whose whose) {
    const auto thread = known_thread_life();
    const auto all = holds.lock();
    const auto hold = all->find(all->inside, thread, whose);
    if (hold != all->inside.end()) return hold->joint();
    if (whose == Whose::own || !all->is_of_others(thread)) return nullptr;
    return std::make_shared<const detail::RefusedLease>(keys);
  }
  /// For a set of one key: returns its fencing token, or {0, 0} if the calling thread does not hold
  /// it. Allocates no memory.
  [[nodiscard]] FencingToken only_token() noexcept {
    const auto thread = known_thread_life();
    const auto all = holds.lock();
    const auto hold = all->find(all->inside, thread, Whose::own);
    if (hold == all->inside.end()) return {};
    const auto& holding = hold->members.front().hold.current();
    return holding != nullptr ? holding->fencing_token() : FencingToken{};
  }
  /// Returns the latest hold that the calling thread may release. Throws std::system_error if there
  /// is none.
  [[nodiscard]] Holds::Iterator own_or_handed_over(Holds& all) const {
    const auto hold = all.find(all.inside, known_thread_life(), Whose::own_or_handed_over);
    if (hold == all.inside.end() || hold->is_inherited()) detail::Hold::raise_not_held(first());
    return hold;
  }
  Release release(bool awaits) {
    std::list<SetHold> left;
    {
      const auto all = holds.lock();
      left.splice(left.begin(), all->inside, own_or_handed_over(*all));
      all->wake_next();
    }
    const Release outcome = left.front().release(awaits);
    left.front().thread = known_thread_life();  // so that this thread can ask for lost keys
    const auto all = holds.lock();
    all->spare.splice(all->spare.begin(), left);
    return outcome;
  }
  /// Returns the lock that could not be acquired, or nothing if all are held.
  std::optional<detail::LockAt> acquire(Limit limit, const std::stop_token& stop);
  void leave_for_good() noexcept {
    holds.lock()->open();
    while (holds.lock()->outer(nullptr, false) != nullptr) (void)release(false);
  }

  std::vector<std::string> keys;          // as they were given
  const std::vector<std::string> none{};  // lost keys of a thread that has released nothing
  std::vector<detail::SharedSpec> specs;  // in the order in which they are locked
  bool is_majority = false;               // LockOptions::majority
  detail::ForkGuarded<Holds> holds;
};

/// The hold of one acquire. Other threads see it only when the acquire has ended.
class LockSet::State::Entry {
 public:
  explicit Entry(State& state) : state_(state), is_threads_(detail::is_of_thread(state.first())) {
    const auto thread = is_threads_ ? detail::this_thread_life() : known_thread_life();
    const auto all = state.holds.lock();
    const SetHold* const outer = all->outer(thread, is_threads_);
    if (outer != nullptr) outer_ = outer->members;
    all->begin(next_, thread, is_threads_, outer != nullptr, state.specs);
  }
  ~Entry() {
    if (next_.empty()) return;
    const bool is_held = hold().is_held();
    if (!is_held) {
      // The next acquire that uses these holds may have other owners.
      for (SetHold::Member& member : hold().members) member.hold.clear();
    }
    state_.holds.lock()->end(next_, is_threads_, is_held);
  }
  Entry(const Entry&) = delete;
  Entry& operator=(const Entry&) = delete;

  [[nodiscard]] SetHold& hold() noexcept { return next_.front(); }
  /// To be called when all members are acquired: see detail::take_turn().
  detail::Turn take_turn(detail::ThreadWait& wait) {
    if (!is_threads_) return detail::Turn::taken;
    const auto held = hold().holdings();
    return detail::take_turn(state_.holds, next_, state_.first(), wait, !held.empty(), [&] {
      for (const auto& one : held) one->waive_at_least();
      (void)hold().release(false);
    });
  }
  /// To be called before this member is acquired. True if the thread already runs without this
  /// lock, which is then not acquired. Throws std::system_error if the thread already holds a Lock.
  bool enter_unprotected(std::size_t at) {
    if (outer_.empty()) return false;
    auto& [spec, next] = hold().members[at];
    detail::Hold outer = outer_[at].hold;
    next.owner = outer.owner;
    if (!outer.enter_unprotected(*spec)) return false;
    next.take_unprotected(outer.owner, outer.lost);
    return true;
  }

 private:
  State& state_;
  const bool is_threads_;
  std::vector<SetHold::Member> outer_;  // what the thread holds already
  std::list<SetHold> next_;
};

/// One acquire of all keys. If run() fails, the destructor releases the keys that were acquired.
class LockSet::State::Acquire {
 public:
  Acquire(State& state, detail::ThreadWait& wait)
      : entry_(state),
        hold_(entry_.hold()),
        wait_(wait),
        acquires_(hold_.members.size()),
        inside_(hold_.members.size()) {}
  ~Acquire() { give_up(); }
  Acquire(const Acquire&) = delete;
  Acquire& operator=(const Acquire&) = delete;

  /// Returns the lock that was asked for last. If run() has returned `missed`, that is the one that
  /// could not be acquired.
  [[nodiscard]] detail::LockAt busy() const { return detail::LockAt(hold_.members[busy_].spec); }
  detail::Turn run() {
    for (bool is_last = false;;) {
      switch (try_all()) {
        case Outcome::held:
          // LockOptions::at_least and max_hold count from when all keys are held.
          for (const auto& one : held()) one->note_acquired(began_);
          std::fill(inside_.begin(), inside_.end(), false);
          return entry_.take_turn(wait_);
        case Outcome::given_up:
          return detail::Turn::missed;
        case Outcome::lost:
          // Releases the other keys, and begins again. When the time is over, one more round finds
          // out which key is busy, and reports it.
          give_up();
          if (std::exchange(is_last, wait_.is_over())) return detail::Turn::missed;
      }
    }
  }

 private:
  enum class Outcome { held, given_up, lost };

  Outcome try_all() {
    bool has_waited = false;
    for (std::size_t at = 0; at < acquires_.size();) {
      const auto asked = Clock::now();
      ask_from(at);
      for (bool at_once = true; at_once && at < acquires_.size(); ++at) {
        if (inside_[at]) continue;
        busy_ = at;
        SingleAcquire& next = *acquires_[at];
        const auto until = first_step(next, asked);
        at_once = !until;
        // While a set waits for a key, it holds only keys that come before it. Otherwise sets could
        // wait in a circle.
        if (until || !next.acquired()) drop_from(at + 1);
        if (until && !wait_for(next, *until)) return Outcome::lost;
        if (!next.acquired()) return Outcome::given_up;
        inside_[at] = true;
        acquires_[at].reset();
        has_waited = has_waited || !at_once;
      }
    }
    const bool is_well = has_waited ? keep_alive() : own_all(held());
    return is_well ? Outcome::held : Outcome::lost;
  }

  /// Keys that ask_from() has left out ask one by one, and share the wait for a silent server.
  std::optional<Clock::time_point> first_step(SingleAcquire& next, Clock::time_point asked) {
    const detail::FailFastScope scope(asked, detail::QueueKind::one_thread);
    return next.step(wait_.is_cancelled());
  }

  /// Begins to acquire all members from `first` on that are not held yet. The free ones at one
  /// server cost one round trip together.
  void ask_from(std::size_t first) {
    std::vector<SingleAcquire*> asking;
    for (std::size_t at = first; at < acquires_.size(); ++at) {
      if (inside_[at]) continue;
      SetHold::Member& member = hold_.members[at];
      if (entry_.enter_unprotected(at)) {
        inside_[at] = true;
        continue;
      }
      acquires_[at] = std::make_unique<SingleAcquire>(member.spec, member.hold, wait_);
      asking.push_back(acquires_[at].get());
    }
    SingleAcquire::prefetch(asking);
  }

  /// Gives up the unfinished acquires from `first` on, so that others can get these locks at once.
  void drop_from(std::size_t first) noexcept {
    try {
      std::vector<SingleAcquire*> answered;
      for (std::size_t at = first; at < acquires_.size(); ++at) {
        if (acquires_[at]) answered.push_back(acquires_[at].get());
      }
      SingleAcquire::drop_answers(answered);
    } catch (const std::exception&) {  // no memory: the destructors do it in the background
    }
    for (std::size_t at = first; at < acquires_.size(); ++at) acquires_[at].reset();
  }

  static bool own_all(const std::vector<std::shared_ptr<SingleLease>>& all) {
    return std::all_of(all.begin(), all.end(), [](const auto& one) { return one->owns(); });
  }

  /// Waits until `next` has ended. False if a lease was lost meanwhile, or if the locks before this
  /// one were given up.
  bool wait_for(SingleAcquire& next, Clock::time_point until) {
    auto renewal = next_renewal();
    for (;;) {
      if (const auto guarded = next.guarded_until(); guarded && !held().empty()) {
        // The wait for one restarted server must not block the keys at the others.
        next.give_up(GiveUp::lost);
        give_up();
        wait_.pause_until(*guarded);
        return false;
      }
      // Wakes up at least once a second, because leases may end while the machine sleeps.
      wait_.sleep_until(
          std::min<Clock::time_point>({until, renewal, Clock::now() + detail::max_sleep}),
          next.notification_socket());
      if (Clock::now() >= renewal) {
        if (!keep_alive()) {
          next.give_up(GiveUp::lost);
          return false;
        }
        renewal = next_renewal();
      }
      const auto again = next.step(wait_.is_cancelled());
      if (!again) return true;
      until = *again;
    }
  }

  [[nodiscard]] std::vector<std::shared_ptr<SingleLease>> held() const {
    std::vector<std::shared_ptr<SingleLease>> all;
    for (std::size_t at = 0; at < acquires_.size(); ++at) {
      const detail::Hold& hold = hold_.members[at].hold;
      if (inside_[at] && hold.unprotected == 0) all.push_back(hold.holding);
    }
    return all;
  }

  /// Returns when half of the shortest remaining lease will have passed.
  [[nodiscard]] Clock::time_point next_renewal() const {
    constexpr milliseconds soonest{5};
    milliseconds least = std::chrono::hours(1);
    for (const auto& one : held()) least = std::min(least, one->remaining());
    return Clock::now() + std::max(least / 2, soonest);
  }

  /// Extends all leases. False if one of them is lost.
  bool keep_alive() {
    const auto all = held();
    try {
      return SingleLease::extend_together(all, hold_.members.front().spec->options.timeout);
    } catch (const Error&) {  // the leases run on unchanged
      return own_all(all);
    }
  }

  void give_up() noexcept {
    const detail::NoCancellation meanwhile;
    drop_from(0);
    for (std::size_t at = 0; at < acquires_.size(); ++at) {
      if (!inside_[at]) continue;
      inside_[at] = false;
      auto& [spec, hold] = hold_.members[at];
      Release outcome{};
      if (hold.is_inherited()) {  // in a child that an observer has forked
        hold.clear();
      } else {
        hold_.leaving[at] = hold.leave(*spec, false, outcome);
      }
    }
    SingleLease::release_together(hold_.leaving, hold_.outcomes, false);
    std::fill(hold_.leaving.begin(), hold_.leaving.end(), nullptr);
  }

  Entry entry_;
  SetHold& hold_;
  std::size_t busy_ = 0;
  const Clock::time_point began_ = Clock::now();
  detail::ThreadWait& wait_;
  std::vector<std::unique_ptr<SingleAcquire>> acquires_;  // unfinished, in the order of the members
  std::vector<bool> inside_;                              // whether this acquire has entered them
};

std::optional<detail::LockAt> LockSet::State::acquire(Limit limit, const std::stop_token& stop) {
  detail::ThreadWait wait(limit, stop);
  while (!is_majority) {
    Acquire all(*this, wait);
    const detail::Turn turn = all.run();
    if (turn == detail::Turn::taken) return std::nullopt;
    if (turn == detail::Turn::missed) return all.busy();
  }
  Entry entry(*this);
  (void)entry.enter_unprotected(0);  // throws if the thread already holds a Lock
  auto [majority, busy] = first().reenters() ? detail::enter_majority(specs.front(), wait)
                                             : detail::acquire_majority(specs.front(), wait);
  if (!majority) return busy;
  entry.hold().take(std::move(majority));
  return std::nullopt;
}

LockSet::LockSet(const MemcachedClient& client, std::vector<std::string> keys, LockOptions options,
                 LockType type)
    : state_(std::make_unique<State>()) {
  if (keys.empty()) throw InvalidKey("a set of locks needs one key at least");
  if (keys.size() > max_keys) {
    throw InvalidKey(
        fmt::format("{} keys are too many for one set of locks; at most {} are taken "
                    "together",
                    keys.size(), max_keys));
  }
  options = detail::checked(std::move(options));
  state_->is_majority = std::exchange(options.majority, false);
  auto& specs = state_->specs;
  for (std::string& text : keys) {
    Key key(client.options().prefix, options.scope, text);
    const bool is_there = std::any_of(specs.begin(), specs.end(), [&](const auto& spec) {
      return spec->key.item() == key.item();
    });
    if (is_there) continue;
    specs.push_back(
        std::make_shared<const detail::LockSpec>(client.cluster_, std::move(key), options, type));
    state_->keys.push_back(std::move(text));
  }
  if (state_->is_majority) detail::check_majority_set(*specs.front(), specs.size());
  std::sort(specs.begin(), specs.end(),
            [](const auto& one, const auto& other) { return one->key.item() < other->key.item(); });
}

LockSet::LockSet(LockSet&& other) noexcept { *this = std::move(other); }

LockSet::~LockSet() {
  if (state_) state_->leave_for_good();
}

LockSet& LockSet::operator=(LockSet&& other) noexcept {
  if (this == &other) return *this;
  if (state_) state_->leave_for_good();
  state_ = std::move(other.state_);
  if (state_) state_->holds.lock()->open();
  return *this;
}

void LockSet::lock() & { lock({}); }
void LockSet::lock(const std::stop_token& stop) & {
  const auto busy = state_->acquire(detail::longest_wait(state_->first()), stop);
  if (busy) detail::raise_not_acquired(*busy);
}
bool LockSet::try_lock() { return acquire(std::chrono::nanoseconds(0), {}); }

bool LockSet::acquire(Limit limit, const std::stop_token& stop) {
  const detail::KeepErrno unchanged;
  const auto busy = state_->acquire(limit, stop);
  if (busy && !limit) detail::refuse_to_wait(*busy);
  return !busy;
}

Release LockSet::release() { return state_->release(true); }

void LockSet::waive_at_least() noexcept {
  const auto thread = known_thread_life();
  const auto all = state_->holds.lock();
  const auto hold = all->find(all->inside, thread, Whose::own_or_handed_over);
  if (hold == all->inside.end()) return;
  if (hold->majority) hold->majority->waive_at_least();
  for (const SetHold::Member& member : hold->members) {
    if (member.hold.holding != nullptr) member.hold.holding->waive_at_least();
  }
}

void LockSet::unlock() noexcept {
  const detail::NoCancellation meanwhile;
  try {
    (void)state_->release(false);
  } catch (const std::system_error& error) {
    notify(EventKind::misused, 0, error.what());
  } catch (const std::exception& error) {
    notify(EventKind::unavailable, 0, error.what());
  }
}

bool LockSet::extend() {
  const detail::KeepErrno unchanged;
  std::vector<std::shared_ptr<SingleLease>> held;
  std::shared_ptr<detail::MajorityLease> majority;
  {
    const auto all = state_->holds.lock();
    const auto hold = state_->own_or_handed_over(*all);
    held = hold->holdings();
    majority = hold->majority;
  }
  if (majority) return majority->extend();
  const bool extended = SingleLease::extend_together(held, state_->first().options.timeout);
  return extended && held.size() == state_->specs.size();
}

bool LockSet::owns_lock() const { return Lease(state_->joint(Whose::own)).owns_lock(); }
milliseconds LockSet::remaining() const { return lease().remaining(); }
std::stop_token LockSet::lost() const { return lease().lost(); }
Lease LockSet::lease() const { return Lease(state_->joint(Whose::own_or_handed_over)); }
const std::vector<std::string>& LockSet::keys() const { return state_->keys; }

const std::vector<std::string>& LockSet::lost_keys() const {
  const auto thread = known_thread_life();
  const auto all = state_->holds.lock();
  for (auto* const holds : {&all->spare, &all->inside}) {
    const auto last = all->find(*holds, thread, Whose::own_or_handed_over);
    if (last != holds->end()) return last->lost_keys();
  }
  return state_->none;
}

FencingToken LockSet::fencing_token(std::string_view key) const {
  if (const auto joint = state_->joint(Whose::own_or_handed_over)) return joint->fencing_token(key);
  const auto& all = state_->keys;
  if (std::find(all.begin(), all.end(), key) != all.end()) return {};
  return detail::SetLease({}).fencing_token(key);  // throws InvalidKey
}

void LockSet::reserve(milliseconds time) {
  std::vector<std::pair<OwnerId, std::shared_ptr<SingleLease>>> left;
  {
    const auto all = state_->holds.lock();
    const auto hold = state_->own_or_handed_over(*all);
    for (const auto& member : hold->members) left.emplace_back(member.hold.owner, nullptr);
    // Allocates nothing, so that it can't fail half way.
    for (std::size_t at = 0; at < left.size(); ++at) {
      auto& [spec, its] = hold->members[at];
      left[at].second = its.leave(*spec, true, hold->outcomes[at]);
    }
    hold->lease.reset();
    all->spare.splice(all->spare.begin(), all->inside, hold);
    all->wake_next();
  }
  std::erase_if(left, [](const auto& one) { return one.second == nullptr; });
  detail::reserve_for(left, time);
}

void LockSet::notify(EventKind kind, int attempt, std::string_view detail) const noexcept {
  Event event;
  event.kind = kind;
  event.attempt = attempt;
  event.detail = detail;
  if (state_->specs.size() == 1) event.token = state_->only_token();
  detail::LockAt(state_->specs.front()).notify(event);
}

}  // namespace memcachedlock
