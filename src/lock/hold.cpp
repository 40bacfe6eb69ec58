#include "memcachedlock/detail/hold.hpp"

#include <fmt/format.h>

#include <system_error>
#include <utility>

#include "lease/reentry_table.hpp"
#include "lease/single_lease.hpp"
#include "platform/process.hpp"
#include "waiting/lock_spec.hpp"

namespace memcachedlock::detail {

bool Hold::is_inherited() const noexcept {
  return depth != 0 && generation != process_generation();
}

bool Hold::is_lost() const { return current() != nullptr && !current()->owns(); }

bool Hold::enter_unprotected(const LockSpec& spec) {
  if (is_inherited()) clear();
  if (depth != 0 && !spec.reenters()) {
    throw std::system_error(std::make_error_code(std::errc::resource_deadlock_would_occur),
                            fmt::format("memcachedlock: \"{}\" is already held by this object; an "
                                        "RLock may be entered again",
                                        spec.key.text()));
  }
  if (unprotected == 0) return false;
  ++unprotected;
  ++depth;
  return true;
}

OwnerId Hold::owner_for(const LockSpec& spec, bool for_loop) {
  if (owner != OwnerId::this_thread()) return owner;
  const OwnerId& given = spec.options.owner;
  return for_loop && given == OwnerId::this_thread() ? loop_owner : given.resolved();
}

void Hold::take(std::shared_ptr<SingleLease> entered, OwnerId by, bool for_loop) {
  holding = std::move(entered);
  owner = std::move(by);
  generation = process_generation();
  on_loop = for_loop;
  ++depth;
}

void Hold::take_unprotected(const OwnerId& by, std::shared_ptr<SingleLease> outer) {
  owner = by;
  lost = std::move(outer);
  generation = process_generation();
  ++depth;
  ++unprotected;
}

void Hold::require(const LockSpec& spec) const {
  if (depth == 0 || is_inherited()) raise_not_held(spec);
}

void Hold::raise_not_held(const LockSpec& spec) {
  throw std::system_error(std::make_error_code(std::errc::operation_not_permitted),
                          fmt::format("memcachedlock: \"{}\" is not held", spec.key.text()));
}

std::shared_ptr<SingleLease> Hold::leave(const LockSpec& spec, bool keep, Release& outcome) {
  require(spec);
  if (unprotected > 0) {
    outcome = Release::unavailable;
    if (--unprotected == 0) lost.reset();
    if (--depth == 0) clear();
    return nullptr;
  }
  auto left = holding;
  const bool is_last = !spec.reenters() || ReentryTable::instance().leave(owner, left, keep);
  if (--depth == 0) clear();
  if (is_last) return left;
  outcome = left->owns() ? Release::released : Release::lost;
  return nullptr;
}

void Hold::clear() noexcept { *this = {}; }

void Hold::leave_to_parent() noexcept {
  depth = unprotected = 0;
  holding.reset();
  lost.reset();
}

}  // namespace memcachedlock::detail
