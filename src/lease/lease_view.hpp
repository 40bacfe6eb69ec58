// The interface of a lease that stands for several locks: those of several keys, or of one key at
// several servers.
#pragma once

#include <chrono>
#include <map>
#include <stop_token>
#include <string>
#include <string_view>

#include "memcachedlock/fencing_token.hpp"

namespace memcachedlock::detail {

struct LockSpec;

/// Answers what Lease asks about several locks at once. Thread safe; makes no requests.
class LeaseView {
 public:
  virtual ~LeaseView() = default;
  LeaseView(const LeaseView&) = delete;
  LeaseView& operator=(const LeaseView&) = delete;

  [[nodiscard]] virtual bool owns() const = 0;
  [[nodiscard]] virtual std::chrono::milliseconds remaining() const = 0;
  /// Throws InvalidKey if `key` is not one of the keys, or if it has several tokens.
  [[nodiscard]] virtual FencingToken fencing_token(std::string_view key) const = 0;
  /// Returns the only token. Throws InvalidKey if there are several.
  [[nodiscard]] virtual FencingToken fencing_token() const = 0;
  [[nodiscard]] virtual std::map<std::string, FencingToken> fencing_tokens() const = 0;
  /// Returns one of the locks, which all have the same prefix and scope. Null if there is none.
  [[nodiscard]] virtual const LockSpec* any_spec() const = 0;
  [[nodiscard]] virtual std::stop_token lost() const = 0;
  /// Whether the calling thread runs a callback of lost().
  [[nodiscard]] virtual bool is_reporting_loss() const = 0;

 protected:
  LeaseView() = default;
};

}  // namespace memcachedlock::detail
