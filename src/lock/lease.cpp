#include "memcachedlock/lease.hpp"

#include <string>
#include <utility>

#include "lease/lease_view.hpp"
#include "lease/single_lease.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock {

Lease::Lease() noexcept = default;
Lease::~Lease() = default;
Lease::Lease(const Lease&) noexcept = default;
Lease& Lease::operator=(const Lease&) noexcept = default;
Lease::Lease(std::shared_ptr<detail::SingleLease> holding) noexcept
    : holding_(std::move(holding)) {}

Lease::Lease(std::shared_ptr<const detail::LeaseView> joint) noexcept : joint_(std::move(joint)) {}

bool Lease::owns_lock() const {
  if (joint_) return joint_->owns();
  return holding_ != nullptr && holding_->owns();
}

std::chrono::milliseconds Lease::remaining() const {
  if (joint_) return joint_->remaining();
  return holding_ != nullptr ? holding_->remaining() : std::chrono::milliseconds(0);
}

FencingToken Lease::fencing_token() const {
  if (joint_) return joint_->fencing_token();
  return holding_ != nullptr ? holding_->fencing_token() : FencingToken{};
}

FencingToken Lease::fencing_token(std::string_view key) const {
  if (joint_) return joint_->fencing_token(key);
  if (holding_ == nullptr) return {};
  const detail::LockSpec& spec = holding_->spec();
  const Key asked(spec.cluster->options().prefix, spec.options.scope, key);
  if (asked.item() == spec.key.item()) return holding_->fencing_token();
  throw InvalidKey("\"" + asked.text() + "\" is not the key of this lease", asked.text());
}

std::map<std::string, FencingToken> Lease::fencing_tokens() const {
  if (joint_) return joint_->fencing_tokens();
  if (holding_ == nullptr) return {};
  return {{holding_->spec().key.given(), holding_->fencing_token()}};
}

std::string Lease::key_space() const {
  const detail::LockSpec* spec = holding_ != nullptr ? &holding_->spec() : nullptr;
  if (joint_) spec = joint_->any_spec();
  if (spec == nullptr) return {};
  return Key(spec->cluster->options().prefix, spec->options.scope, "*").item();
}

std::stop_token Lease::lost() const {
  if (joint_) return joint_->lost();
  return holding_ != nullptr ? holding_->lost() : std::stop_token{};
}

}  // namespace memcachedlock
