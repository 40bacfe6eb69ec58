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
  explicit(false) LockRef(AnyLock&& lock) noexcept : lock_(&static_cast<BasicLock&>(lock)) {}
  template <class AnyLock>
    requires std::convertible_to<AnyLock, LockSet&>
  explicit(false) LockRef(AnyLock&& set) noexcept
      : lock_(&static_cast<LockSet&>(set)), is_set_(true) {}
  // NOLINTEND(*-forwarding-reference-overload)

  /// Calls `f` with the BasicLock or the LockSet.
  template <class F>
  decltype(auto) visit(const F& f) const {
    return is_set_ ? f(set()) : f(single());
  }
  /// Returns the key, or the first key of a set, for error messages.
  [[nodiscard]] const std::string& key() const {
    return is_set_ ? set().keys().front() : single().key();
  }
  /// Returns the name of the key's server, or an empty string for a set.
  [[nodiscard]] std::string server() const { return is_set_ ? std::string() : single().server(); }
  [[nodiscard]] MEMCACHEDLOCK_HIDDEN LockCore& core() const noexcept;

 private:
  [[nodiscard]] BasicLock& single() const { return static_cast<BasicLock&>(*lock_); }
  [[nodiscard]] LockSet& set() const { return static_cast<LockSet&>(*lock_); }

  LockBase* lock_;
  bool is_set_ = false;
};

}  // namespace memcachedlock::detail
