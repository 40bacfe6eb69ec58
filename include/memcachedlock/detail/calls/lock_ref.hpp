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
  explicit(false) LockRef(AnyLock&& lock) noexcept : one_(&static_cast<BasicLock&>(lock)) {}
  template <class AnyLock>
  requires std::convertible_to<AnyLock, LockSet&>
  explicit(false) LockRef(AnyLock&& set) noexcept : set_(&static_cast<LockSet&>(set)) {}
  // NOLINTEND(*-forwarding-reference-overload)

  /// Calls `f` with the BasicLock or the LockSet.
  template <class F>
  decltype(auto) visit(const F& f) const {
    return one_ != nullptr ? f(*one_) : f(*set_);
  }
  /// Returns the key, or the first key of a set, for error messages.
  [[nodiscard]] const std::string& key() const {
    return one_ != nullptr ? one_->key() : set_->keys().front();
  }
  /// Returns the name of the key's server, or an empty string for a set.
  [[nodiscard]] std::string server() const {
    return one_ != nullptr ? one_->server() : std::string();
  }
  [[nodiscard]] MEMCACHEDLOCK_HIDDEN LockCore& core() const noexcept;

 private:
  BasicLock* one_ = nullptr;
  LockSet* set_ = nullptr;
};

}  // namespace memcachedlock::detail
