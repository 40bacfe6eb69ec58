// The lease of a caller that holds none of its lock's keys.
#pragma once

#include <memory>
#include <utility>

#include "../lease/lease_view.hpp"
#include "lock_hold.hpp"

namespace memcachedlock::detail {

/// Reports one placeholder token for all keys: {0, 0} if a call has failed open, and otherwise a
/// token that fence() rejects.
class UnheldLease final : public LeaseView {
 public:
  UnheldLease(std::shared_ptr<const LockKeys> keys, FencingToken token) noexcept
      : keys_(std::move(keys)), token_(token) {}

  [[nodiscard]] const LockSpec& spec() const noexcept override { return keys_->first(); }
  [[nodiscard]] std::string key_space() const override { return {}; }
  [[nodiscard]] bool is_held() const override { return false; }
  [[nodiscard]] std::chrono::milliseconds remaining() const override { return {}; }
  [[nodiscard]] FencingToken single_fencing_token() const override { return token_; }
  [[nodiscard]] FencingToken token_of(std::string_view /*key*/) const override { return token_; }
  /// Like Lease{}, a call that has failed open has no tokens.
  [[nodiscard]] std::map<std::string, FencingToken> fencing_tokens() const override {
    return token_ == FencingToken{} ? std::map<std::string, FencingToken>{} : tokens_to_fence();
  }
  [[nodiscard]] std::map<std::string, FencingToken> tokens_to_fence() const override {
    std::map<std::string, FencingToken> tokens;
    for (const SharedSpec& spec : keys_->specs) tokens.emplace(spec->key.given(), token_);
    return tokens;
  }
  [[nodiscard]] std::stop_token lost() override { return {}; }
  [[nodiscard]] bool is_reporting_loss() const override { return false; }
  [[nodiscard]] std::string loss_advice() const override { return short_lease_advice; }
  void warn_if_lost() noexcept override {}
  void waive_at_least() noexcept override {}

 private:
  const std::shared_ptr<const LockKeys> keys_;
  const FencingToken token_;
};

}  // namespace memcachedlock::detail
