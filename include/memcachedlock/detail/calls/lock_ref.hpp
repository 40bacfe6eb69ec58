// LockRef, which lets non-template code accept either a BasicLock or a LockSet.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <concepts>
#include <string>

#include "memcachedlock/lock.hpp"
#include "memcachedlock/lock_set.hpp"

namespace memcachedlock::detail {

/// Refers to a lock object of any class.
class LockRef {
 public:
  // The constraints keep these forwarding constructors from hiding the copy constructor.
  // NOLINTBEGIN(*-forwarding-reference-overload)
  template <class AnyLock>
  requires std::convertible_to<AnyLock, BasicLock&>
  explicit(false) LockRef(AnyLock&& lock) noexcept : single_lock_(&static_cast<BasicLock&>(lock)) {}
  template <class AnyLock>
  requires std::convertible_to<AnyLock, LockSet&>
  explicit(false) LockRef(AnyLock&& set) noexcept : lock_set_(&static_cast<LockSet&>(set)) {}
  // NOLINTEND(*-forwarding-reference-overload)

  /// Calls `f` with the BasicLock or the LockSet.
  template <class F>
  decltype(auto) visit(const F& f) const {
    return single_lock_ != nullptr ? f(*single_lock_) : f(*lock_set_);
  }
  /// Returns the key, or the first key of a set, for error messages.
  [[nodiscard]] const std::string& key() const {
    return single_lock_ != nullptr ? single_lock_->key() : lock_set_->keys().front();
  }
  /// Returns the name of the key's server, or an empty string for a set.
  [[nodiscard]] std::string server() const {
    return single_lock_ != nullptr ? single_lock_->server() : std::string();
  }
  [[nodiscard]] MEMCACHEDLOCK_HIDDEN LockCore& core() const noexcept;

 private:
  BasicLock* single_lock_ = nullptr;
  LockSet* lock_set_ = nullptr;
};

}  // namespace memcachedlock::detail
