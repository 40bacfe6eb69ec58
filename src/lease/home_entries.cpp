// The entries of a holding at its home servers, which may change with the server list.
#include <fmt/format.h>

#include <algorithm>
#include <exception>
#include <system_error>
#include <utility>

#include "base/failure.hpp"
#include "entry/contender.hpp"
#include "entry/removal.hpp"
#include "lease/single_lease.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

using std::chrono::milliseconds;

Clock::time_point HomeEntries::until() const noexcept {
  auto least = Clock::time_point::max();
  bool any = false;
  for (const RenewedEntry* one = &first_; one != nullptr; one = one->next()) {
    if (!one->own.is_needed.load()) continue;
    least = std::min(least, one->own.until.load());
    any = true;
  }
  return any ? least : Clock::time_point{};
}

bool HomeEntries::is_single() const noexcept {
  if (!first_.own.is_needed.load()) return false;
  for (const RenewedEntry* one = first_.next(); one != nullptr; one = one->next()) {
    if (one->own.is_needed.load()) return false;
  }
  return true;
}

bool HomeEntries::is_held_at(const Server& server) {
  bool is_there = false;
  for_each([&](const RenewedEntry& one) { is_there = is_there || one.own.home.is(server); });
  return is_there && first_.holding().is_live();
}

RenewedEntry& HomeEntries::add(Granted&& granted) {
  const bool suffices = granted.suffices;
  auto fresh = std::make_unique<RenewedEntry>(first_.holding(), std::move(granted));
  RenewedEntry& added = *fresh;
  {
    const MutexLock lock(mutex_);
    RenewedEntry* last = &first_;
    while (last->next() != nullptr) last = last->next();
    last->append(std::move(fresh));
  }
  if (suffices) keep_only(added);
  return added;
}

void HomeEntries::keep_only(RenewedEntry& one) {
  const MutexLock lock(mutex_);
  if (!one.own.is_needed.load()) return;  // another one was kept
  for_each([&](RenewedEntry& other) {
    if (&other != &one) other.own.drop();
  });
}

void HomeEntries::drop_all() noexcept {
  for_each([](RenewedEntry& one) { one.own.drop(); });
}

void HomeEntries::drop_others() noexcept {
  for_each([&](RenewedEntry& one) {
    if (&one != &first_) one.own.drop();
  });
}

void HomeEntries::stop() noexcept {
  for (RenewedEntry* one = &first_; one != nullptr; one = one->next()) one->stop();
}

/// A renewal counts if the lock is held at all servers for which the item of its server asks. If
/// that is its server alone, the other entries are not needed any more.
bool HomeEntries::counts(Renewal& renewal, const std::optional<SeenItem>& seen) {
  const LockAt& lock = renewal.kept->own.lock;
  Cluster& cluster = *lock->cluster;
  renewal.missing = nullptr;
  renewal.failure.clear();
  try {
    if (!cluster.serves(lock.server(), seen, renewal.lease.lease(), lock->key)) return false;
    const Placement placement = cluster.placement(*seen->item, lock.server(), lock->key);
    for (Server* other : {placement.current_home, placement.next_home}) {
      if (other == nullptr || is_held_at(*other)) continue;
      if (placement.includes_this_server) {
        renewal.missing = other;
      } else {
        renewal.failure = fmt::format(
            "the lease of \"{}\" ends as it is: the list of servers has "
            "changed, and it was not held at {} in time",
            lock->key.text(), other->name());
      }
      return false;
    }
    if (placement.is_only_this_server()) keep_only(*renewal.kept);
    return true;
  } catch (const Error& error) {
    renewal.failure = error.what();
    renewal.differs = is_a<ServersDiffer>(error);
    return false;
  }
}

void HomeEntries::complete(RenewedEntry& one, Server* missing, milliseconds lease) {
  if (missing != nullptr) return take(one, *missing);
  const LockAt& lock = one.own.lock;
  (void)lock->cluster->admit(lock.server(), lock->key, lock.server().read(lock->key), lease,
                             RestartGuard::off);
}

/// The holding keeps its fencing token.
void HomeEntries::take(RenewedEntry& asking, Server& other) {
  if (is_held_at(other)) return;
  SingleLease& holding = first_.holding();
  const LockAt& lock = asking.own.lock;
  std::string label;
  {
    const MutexLock guard(asking.own.mutex);
    const Entry* const entry = asking.own.record.find(asking.own.acquisition_id);
    if (entry != nullptr) label = entry->label();
  }
  const FencingToken fence = lock->options.owner.is_named() ? first_.own.fence : FencingToken{};
  auto taken = take_beside(LockAt(lock.spec(), other), std::move(label), asking.own.home,
                           {fence, asking.own.until.load()});
  if (!taken) {
    throw Unavailable(
        fmt::format("the list of servers changes, and \"{}\" can't be held at {} too: "
                    "another holds it there",
                    lock->key.text(), other.name()),
        lock->key.text(), other.name());
  }
  if (!holding.is_live()) return taken->remove_async();
  RenewedEntry& added = add(*std::move(taken));
  if (holding.renews_.load()) {
    try {
      added.start();
    } catch (const std::system_error&) {  // no thread: the loss is reported when the lease ends
    }
  }
  if (!holding.is_live()) added.own.drop();  // released meanwhile
}

class HomeEntries::CompleteTask final : public Scheduler::Task {
 public:
  CompleteTask(std::shared_ptr<SingleLease> holding, HomeEntries& entries, const Renewal& renewal)
      : holding_(std::move(holding)),
        entries_(entries),
        kept_(*renewal.kept),
        missing_(renewal.missing) {}
  std::optional<Scheduler::Times> run(milliseconds /*limit*/) override {
    std::string failure;
    try {
      entries_.complete(kept_, missing_, kept_.own.lease.load());
    } catch (const std::exception& error) {
      failure = error.what();
    }
    {
      const MutexLock lock(entries_.mutex_);
      entries_.error_ = std::move(failure);
    }
    entries_.completing_.store(false);
    return std::nullopt;
  }

 private:
  const std::shared_ptr<SingleLease> holding_;  // keeps the entries alive
  HomeEntries& entries_;
  RenewedEntry& kept_;
  Server* const missing_;
};

std::string HomeEntries::complete_async(const Renewal& renewal) {
  if (!completing_.exchange(true)) {
    bool is_scheduled = false;
    try {
      const auto now = Clock::now();
      Server& server =
          renewal.missing != nullptr ? *renewal.missing : renewal.kept->own.lock.server();
      const auto holding = first_.holding().shared_from_this();
      is_scheduled = server.acquiring().schedule(
          std::make_shared<CompleteTask>(holding, *this, renewal), {now, now});
    } catch (const std::exception&) {  // no thread or memory: the next renewal tries again
    }
    if (!is_scheduled) completing_.store(false);
  }
  const MutexLock lock(mutex_);
  return error_;
}

void HomeEntries::register_lease(milliseconds lease) {
  for_each([&](const RenewedEntry& one) {
    if (lease <= one.own.lease.load()) return;
    const LockAt& lock = one.own.lock;
    (void)lock->cluster->admit(lock.server(), lock->key, lock.server().read(lock->key), lease,
                               RestartGuard::off);
  });
}

/// Renews the newest entry first, because the others may not be needed after that. Entries may be
/// added meanwhile.
Renewed HomeEntries::renew(milliseconds lease, bool reserves) {
  std::vector<const RenewedEntry*> renewed;
  const RenewedEntry* failed = nullptr;
  std::exception_ptr failure;
  for (std::vector<RenewedEntry*> open{nullptr}; !open.empty();) {
    open.clear();
    for_each([&](RenewedEntry& one) {
      if (std::find(renewed.begin(), renewed.end(), &one) == renewed.end()) open.push_back(&one);
    });
    std::reverse(open.begin(), open.end());
    for (RenewedEntry* const one : open) {
      renewed.push_back(one);
      if (!one->own.is_needed.load()) continue;
      try {
        const Renewed outcome = renew_at(*one, lease, reserves);
        if (outcome != Renewed::done && one->own.is_needed.load()) return outcome;
      } catch (const Error&) {  // another entry may suffice by now
        failed = one;
        failure = std::current_exception();
      }
    }
  }
  if (failure && failed->own.is_needed.load()) std::rethrow_exception(failure);
  return Renewed::done;
}

Renewed HomeEntries::renew_at(RenewedEntry& one, milliseconds lease, bool reserves) {
  constexpr int max_changes = 4;  // of the server list during one renewal
  const LockAt& lock = one.own.lock;
  if (!reserves) lease = std::max(lease, one.own.lease.load());
  std::string failure = "the list of servers changes all the time";
  for (int tries = 0; tries < max_changes; ++tries) {
    Renewal renewal{&one, LeaseRenewal(one.own, lease, reserves)};
    {
      const MutexLock guard(one.own.mutex);
      renew_together({&renewal}, Server::longest, max_tries);
    }
    if (!one.own.is_needed.load()) return Renewed::done;
    if (!renewal.outcome)
      throw ServerError(renewal.why_crowded(), lock->key.text(), lock.server().name());
    if (*renewal.outcome != Renewed::uncounted) return *renewal.outcome;
    if (!renewal.failure.empty()) {
      failure = renewal.failure;
      break;
    }
    complete(one, renewal.missing, lease);
  }
  throw Unavailable(failure, lock->key.text(), lock.server().name());
}

/// A background thread serves only one server and must not wait for others. So it removes the
/// entries at other servers later.
Release HomeEntries::leave() {
  Release there = Release::released;
  for_each([&](RenewedEntry& one) {
    if (&one == &first_) return;
    if (Scheduler::is_background()) return one.own.drop();
    Release outcome = Release::unavailable;
    try {
      const MutexLock guard(one.own.mutex);
      outcome = one.own.leave();
    } catch (const std::exception&) {  // also if there is no memory
    }
    if (outcome == Release::unavailable) one.own.drop();
    if (there != Release::lost && outcome != Release::released) there = outcome;
  });
  if (!first_.own.is_needed.load()) return there;
  const MutexLock lock(first_.own.mutex);
  const Release here = first_.own.leave();
  if (there == Release::lost || here == Release::lost) return Release::lost;
  return there == Release::unavailable ? there : here;
}

}  // namespace memcachedlock::detail
