// One lease for several keys.
#pragma once

#include <memory>
#include <optional>
#include <utility>
#include <vector>

#include "lease/lease_view.hpp"
#include "lease/single_lease.hpp"
#include "platform/mutex.hpp"
#include "platform/process.hpp"
#include "platform/process_stop.hpp"

namespace memcachedlock::detail {

/// The lease of a LockSet. It is held while all keys are.
class SetLease final : public LeaseView {
 public:
  struct Part {
    std::string key;
    std::shared_ptr<SingleLease> holding;  ///< null if the code runs without this lock
  };
  explicit SetLease(std::vector<Part> parts) : parts_(std::move(parts)) {}

  [[nodiscard]] bool owns() const override;
  [[nodiscard]] std::chrono::milliseconds remaining() const override;
  [[nodiscard]] FencingToken fencing_token(std::string_view key) const override;
  [[nodiscard]] FencingToken fencing_token() const override;
  [[nodiscard]] std::map<std::string, FencingToken> fencing_tokens() const override;
  [[nodiscard]] const LockSpec* any_spec() const override;
  [[nodiscard]] std::stop_token lost() const override;
  [[nodiscard]] bool is_reporting_loss() const override;

 private:
  const std::vector<Part> parts_;
  const unsigned generation_ = process_generation();
  mutable Mutex mutex_;
  mutable std::optional<ProcessStop> stop_ MCL_GUARDED_BY(mutex_);
};

}  // namespace memcachedlock::detail
