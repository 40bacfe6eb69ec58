#include "set_lease.hpp"

#include <fmt/format.h>

#include <algorithm>

#include "memcachedlock/error.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

using std::chrono::milliseconds;

void raise_unknown_key(std::string_view key) {
  const Key unknown({}, {}, key);
  throw InvalidKey(fmt::format("\"{}\" is not one of the keys of this lease", unknown.text()),
                   unknown.text());
}

bool SetLease::is_held() const {
  return std::ranges::all_of(parts_,
                             [](const Part& part) { return part.lease && part.lease->is_held(); });
}

milliseconds SetLease::remaining() const {
  milliseconds shortest = milliseconds::max();
  for (const Part& part : parts_) {
    shortest = std::min(shortest, part.lease ? part.lease->remaining() : milliseconds(0));
  }
  return shortest;
}

FencingToken SetLease::only_token() const {
  if (parts_.size() == 1 || missing_token_) return token_of(spec().key.given());
  throw InvalidKey(
      fmt::format("this lease covers {} keys, each with its own fencing token; specify the key",
                  parts_.size()));
}

FencingToken SetLease::token_of(std::string_view key) const {
  for (const Part& part : parts_) {
    if (part.spec->key.given() == key)
      return part.lease ? part.lease->only_token() : missing_token_;
  }
  raise_unknown_key(key);
}

std::map<std::string, FencingToken> SetLease::fencing_tokens() const {
  std::map<std::string, FencingToken> tokens;
  for (const Part& part : parts_) {
    if (part.lease) {
      tokens.merge(part.lease->fencing_tokens());
    } else {
      tokens.emplace(part.spec->key.given(), missing_token_);
    }
  }
  return tokens;
}

bool SetLease::is_reporting_loss() const {
  return std::ranges::any_of(
      parts_, [](const Part& part) { return part.lease && part.lease->is_reporting_loss(); });
}

/// Returns the advice for the error message about a lost lease. If several keys were lost, prefers
/// one that expired while its holder was blocked waiting for that same key, because that wait is
/// also why the other keys expired.
const char* SetLease::loss_advice() const noexcept {
  const KeyLease* lost = nullptr;
  for (const Part& part : parts_) {
    if (!part.lease || part.lease->is_inherited() || !part.lease->was_lost()) continue;
    if (lost == nullptr || part.lease->self_wait.advice != nullptr) lost = part.lease.get();
  }
  return lost != nullptr ? lost->loss_advice() : short_lease_advice;
}

void SetLease::warn_if_lost() noexcept {
  for (const Part& part : parts_) {
    if (part.lease) part.lease->warn_if_lost();
  }
}

void SetLease::waive_at_least() noexcept {
  for (const Part& part : parts_) {
    if (part.lease) part.lease->waive_at_least();
  }
}

std::stop_token SetLease::lost() {
  // In a forked child, the mutex may stay locked by a thread of the parent.
  if (generation_ != process_generation()) return stopped_token();
  {
    const MutexLock lock(mutex_);
    if (loss_stop_source_) return loss_stop_source_->source().get_token();
  }
  // Do not hold the mutex here, because on_loss() runs the stop callbacks immediately if a lease is
  // already lost. Store `source` in the member only after every lease knows it. If on_loss()
  // throws, no caller then has a token that misses the loss of some keys.
  const std::stop_source source;
  for (const Part& part : parts_) {
    if (part.lease) part.lease->on_loss(source);
  }
  const MutexLock lock(mutex_);
  if (!loss_stop_source_) loss_stop_source_.emplace(source);
  return loss_stop_source_->source().get_token();
}

}  // namespace memcachedlock::detail
