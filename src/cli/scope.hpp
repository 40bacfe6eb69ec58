// What --scope means for the commands that show many locks.
#pragma once

#include <optional>
#include <string>
#include <utility>

#include "memcachedlock/client.hpp"
#include "memcachedlock/inspect.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::cli {

/// The locks that --scope selects. Their keys are shown as other commands take them with the same
/// --scope.
class Scope {
 public:
  Scope(const MemcachedClient& client, std::string scope) : scope_(std::move(scope)) {
    begin_ = client.options().prefix;
    if (scope_.empty()) return;
    // The server has a digest in place of a scope that is long or not printable.
    begin_ = Key(begin_, scope_, "x").item();
    begin_.pop_back();
  }
  [[nodiscard]] bool has(const LockStatus& lock) const { return lock.item.starts_with(begin_); }
  /// Returns the key for --names. Returns nothing for a lock of another scope, and for a key that
  /// looks like an option.
  [[nodiscard]] std::optional<std::string> name_of(const LockStatus& lock) const {
    const auto separator = lock.key.find('^');
    if (scope_.empty() && separator != std::string::npos) return std::nullopt;
    std::string name = scope_.empty() ? lock.key : lock.key.substr(separator + 1);
    if (name.starts_with('-')) return std::nullopt;
    return name;
  }

 private:
  std::string scope_;
  std::string begin_;  // of the names of the items
};

}  // namespace memcachedlock::cli
