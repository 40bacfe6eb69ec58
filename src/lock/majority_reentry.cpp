#include "lock/majority_reentry.hpp"

#include <tuple>

#include "acquire/acquire_events.hpp"
#include "base/failure.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

namespace {

class EnteredMajorities {
 public:
  /// The owner's number, the server list and the item of the key.
  using Name = std::tuple<std::uint64_t, std::string, std::string>;

  std::shared_ptr<MajorityLease> find(const Name& name) {
    const MutexLock lock(mutex_);
    const auto found = all_.find(name);
    return found != all_.end() ? found->second.lock() : nullptr;
  }
  void put(const Name& name, const std::shared_ptr<MajorityLease>& majority) {
    const MutexLock lock(mutex_);
    std::erase_if(all_, [](const auto& one) { return one.second.expired(); });
    all_[name] = majority;
  }

 private:
  Mutex mutex_;
  std::map<Name, std::weak_ptr<MajorityLease>> all_ MCL_GUARDED_BY(mutex_);
};

/// Calls MajorityLease::enter_again(), and reports its errors to the observer.
bool enter_again(MajorityLease& outer, const SharedSpec& inner) {
  try {
    return outer.enter_again(*inner);
  } catch (const Error& error) {
    const LockAt lock(inner);
    const Hold none;
    AcquireEvents(lock, none)
        .notify_given_up(is_a<LeaseLost>(error) ? GiveUp::lost : GiveUp::refused);
    throw;
  }
}

}  // namespace

MajorityOrBusy enter_majority(const SharedSpec& whole, ThreadWait& wait) {
  static constinit PerProcessForever<EnteredMajorities> entered;
  const EnteredMajorities::Name name{whole->options.owner.resolved().number(),
                                     whole->cluster->name(), whole->key.item()};
  if (auto outer = entered.get().find(name); outer && enter_again(*outer, whole)) {
    return {outer, LockAt(whole)};
  }
  MajorityOrBusy result = acquire_majority(whole, wait);
  try {
    if (result.majority) entered.get().put(name, result.majority);
  } catch (const std::bad_alloc&) {
    (void)result.majority->release(false);
    throw;
  }
  return result;
}

}  // namespace memcachedlock::detail
