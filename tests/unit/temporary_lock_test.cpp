// lock() on a temporary does not compile (see packaging/misuse), but these uses do. The compiler
// runs these tests.
#include <chrono>
#include <mutex>
#include <shared_mutex>
#include <utility>

#include "memcachedlock/memcachedlock.hpp"

namespace temporary_lock_test {

namespace mcl = memcachedlock;

template <class AnyLock>
struct ValidUses {
  // Some libraries detect a mutex with an rvalue.
  static_assert(requires {
    std::declval<AnyLock>().lock();
    std::declval<AnyLock>().lock_shared();
  });

  static void lock_with_guards(AnyLock& lock) {
    { const std::lock_guard held(lock); }
    { const std::scoped_lock held(lock); }
    { const std::unique_lock held(lock, std::chrono::seconds(1)); }
    { const std::shared_lock held(lock); }
  }
  static void lock_with_a_stop_token(AnyLock& lock) {
    lock.lock({});
    lock.lock_shared({});
  }
  static bool probe(AnyLock (*make)()) { return make().try_lock() || make().try_lock_shared(); }
};

template struct ValidUses<mcl::Lock>;
template struct ValidUses<mcl::RLock>;
template struct ValidUses<mcl::ZLock<int>>;
template struct ValidUses<mcl::LockSet>;
template struct ValidUses<mcl::MajorityLock>;

}  // namespace temporary_lock_test
