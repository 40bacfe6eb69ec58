// Filtering by --scope for the subcommands that show many locks (`list` and `top`).
#pragma once

#include <optional>
#include <string>
#include <utility>

#include "memcachedlock/client.hpp"
#include "memcachedlock/inspect.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::cli {

/// Selects the locks in the scope given by --scope, and formats their keys so that they can be
/// passed to other subcommands with the same --scope.
class Scope {
 public:
  Scope(const MemcachedClient& client, std::string scope) : scope_(std::move(scope)) {
    item_prefix_ = client.options().prefix;
    if (scope_.empty()) return;
    // A long or unprintable scope is stored as a digest, so let Key build the item name for a
    // one-character dummy key, and then drop that character.
    item_prefix_ = Key(item_prefix_, scope_, "x").item();
    item_prefix_.pop_back();
  }
  [[nodiscard]] bool contains(const LockStatus& lock) const {
    return lock.item.starts_with(item_prefix_);
  }
  /// Returns the key to print for --names, without its scope. Returns nullopt if the lock has a
  /// scope although none was selected, or if the key would be mistaken for an option.
  [[nodiscard]] std::optional<std::string> name_of(const LockStatus& lock) const {
    const auto separator = lock.key.find('^');
    if (scope_.empty() && separator != std::string::npos) return std::nullopt;
    std::string name = scope_.empty() ? lock.key : lock.key.substr(separator + 1);
    if (name.starts_with('-')) return std::nullopt;
    return name;
  }

 private:
  std::string scope_;
  std::string item_prefix_;  // common prefix of the item names in this scope
};

}  // namespace memcachedlock::cli
