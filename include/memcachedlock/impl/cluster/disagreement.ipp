#include "disagreement.hpp"

#include <chrono>
#include <memory>

namespace memcachedlock::detail {

void Disagreement::raise(const SharedFailure& failure, const std::string& key) {
  {
    auto shared = std::make_shared<const SharedFailure>(failure);
    const MutexLock lock(kept_over_fork);
    failure_.swap(shared);
    recent_until_ = Clock::now() + std::chrono::seconds(1);
  }
  failure.raise(key);
}

void Disagreement::raise_if_recent(const std::string& key) const {
  std::shared_ptr<const SharedFailure> recent;
  {
    const MutexLock lock(kept_over_fork);
    if (failure_ == nullptr || Clock::now() >= recent_until_) return;
    recent = failure_;
  }
  recent->raise(key);
}

bool Disagreement::is_open() const {
  const MutexLock lock(kept_over_fork);
  return failure_ != nullptr;
}

void Disagreement::clear() {
  std::shared_ptr<const SharedFailure> none;
  const MutexLock lock(kept_over_fork);
  failure_.swap(none);
}

}  // namespace memcachedlock::detail
