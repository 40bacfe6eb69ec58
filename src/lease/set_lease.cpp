#include "lease/set_lease.hpp"

#include <fmt/format.h>

#include <algorithm>

#include "memcachedlock/error.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

using std::chrono::milliseconds;

bool SetLease::owns() const {
  return std::all_of(parts_.begin(), parts_.end(), [](const Part& part) {
    return part.holding != nullptr && part.holding->owns();
  });
}

milliseconds SetLease::remaining() const {
  milliseconds least = milliseconds::max();
  for (const Part& part : parts_) {
    least = std::min(least, part.holding ? part.holding->remaining() : milliseconds(0));
  }
  return least;
}

FencingToken SetLease::fencing_token(std::string_view key) const {
  for (const Part& part : parts_) {
    if (part.key == key) return part.holding ? part.holding->fencing_token() : FencingToken{};
  }
  const Key asked({}, {}, key);
  throw InvalidKey(fmt::format("\"{}\" is none of the keys of this lease", asked.text()),
                   asked.text());
}

FencingToken SetLease::fencing_token() const {
  if (parts_.size() == 1) return fencing_token(parts_.front().key);
  throw InvalidKey(fmt::format(
      "this lease is of {} keys, each with a token of its own; give the key", parts_.size()));
}

std::map<std::string, FencingToken> SetLease::fencing_tokens() const {
  std::map<std::string, FencingToken> all;
  for (const Part& part : parts_) all.emplace(part.key, fencing_token(part.key));
  return all;
}

const LockSpec* SetLease::any_spec() const {
  for (const Part& part : parts_) {
    if (part.holding) return &part.holding->spec();
  }
  return nullptr;
}

bool SetLease::is_reporting_loss() const {
  return std::any_of(parts_.begin(), parts_.end(), [](const Part& part) {
    return part.holding != nullptr && part.holding->is_reporting_loss();
  });
}

std::stop_token SetLease::lost() const {
  // In a forked child, the mutex may stay locked by a thread of the parent.
  if (generation_ != process_generation()) return stopped_token();
  std::stop_source source;
  {
    const MutexLock lock(mutex_);
    if (stop_) return stop_->source().get_token();
  }
  // No mutex is locked here, because a lease that is already lost calls back at once. The source is
  // published only afterwards. If report_loss() fails without memory, no token exists that would
  // miss a loss.
  for (const Part& part : parts_) {
    if (part.holding) part.holding->report_loss(source);
  }
  const MutexLock lock(mutex_);
  if (!stop_) stop_.emplace(source);
  return stop_->source().get_token();
}

}  // namespace memcachedlock::detail
