// The lease of a thread that has no right to the hold of another thread.
#pragma once

#include <string>
#include <utility>
#include <vector>

#include "lease/lease_view.hpp"

namespace memcachedlock::detail {

/// A lease that holds nothing. Unlike that of a run without a lock, its tokens don't pass a fence.
class RefusedLease final : public LeaseView {
 public:
  explicit RefusedLease(std::vector<std::string> keys) : keys_(std::move(keys)) {}

  [[nodiscard]] bool owns() const override { return false; }
  [[nodiscard]] std::chrono::milliseconds remaining() const override { return {}; }
  [[nodiscard]] FencingToken fencing_token(std::string_view /*key*/) const override {
    return FencingToken::refused();
  }
  [[nodiscard]] FencingToken fencing_token() const override { return FencingToken::refused(); }
  [[nodiscard]] std::map<std::string, FencingToken> fencing_tokens() const override {
    std::map<std::string, FencingToken> all;
    for (const std::string& key : keys_) all.emplace(key, FencingToken::refused());
    return all;
  }
  [[nodiscard]] const LockSpec* any_spec() const override { return nullptr; }
  [[nodiscard]] std::stop_token lost() const override { return {}; }
  [[nodiscard]] bool is_reporting_loss() const override { return false; }

 private:
  const std::vector<std::string> keys_;
};

}  // namespace memcachedlock::detail
