// Key: the name of a lock, and of its item in memcached.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "memcachedlock/detail/two_literals.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock {

/// The name of a lock, and the name of the item in which memcached keeps it.
///
/// Programs seldom need this class, because locks take their key as text. Use item() to lock
/// several keys one by one in the order in which a LockSet does, or to find a lock in memcached.
///
/// The item's name is the prefix, the scope and the text, if memcached accepts these as a key.
/// Otherwise a part is replaced by its SHA-256 digest. Different locks have different items.
///
/// Never put two pointers or literals in braces for a key or a scope. Where the compiler can't
/// refuse that, C++ reads them as the ends of one text. Several keys need a LockSet.
class MEMCACHEDLOCK_EXPORT Key {
 public:
  /// Makes the name of a lock. `prefix` is ClientOptions::prefix, and `scope` is
  /// LockOptions::scope.
  /// @throws InvalidKey if `text` is empty.
  Key(std::string_view prefix, std::string_view scope, std::string_view text);

  /// Returns the text for messages: shortened, and with `\xHH` for bytes that can't be shown.
  [[nodiscard]] const std::string& text() const noexcept { return text_; }
  /// Returns the whole text as it was given.
  [[nodiscard]] const std::string& given() const noexcept {
    return given_.empty() ? text_ : given_;
  }
  /// Returns the name of the lock's item in memcached: up to 250 printable characters.
  [[nodiscard]] const std::string& item() const noexcept { return item_; }

  /// Returns the key of the same lock on another server of a MajorityLock.
  ///
  /// Used by the library. `number` is 0 for this key itself, 1 and 2 for the others.
  [[nodiscard]] Key copy(std::string_view prefix, int number) const;
  /// Returns the item name that decides the home server. It is the same for all results of copy().
  [[nodiscard]] const std::string& placed_by() const noexcept {
    return placed_by_.empty() ? item_ : placed_by_;
  }
  /// Returns the number that was given to copy(), else 0.
  [[nodiscard]] int number() const noexcept { return number_; }

  /// Returns the key of an item that was found on a server.
  ///
  /// Its text is what follows the prefix. No value if the item has another prefix or is not a lock.
  [[nodiscard]] static std::optional<Key> from_item(std::string_view prefix, std::string_view item);

  /// Returns the name of the item in which the library keeps data about the server.
  [[nodiscard]] static std::string server_item(std::string_view prefix);
  /// Returns the name of the item in which early versions of the library keep data about the
  /// server.
  [[nodiscard]] static std::string epoch_item(std::string_view prefix);

  /// @name Deleted, because two literals in braces are no text
  /// @{
  Key(detail::TwoLiterals, std::string_view, std::string_view) = delete;
  Key(std::string_view, detail::TwoLiterals, std::string_view) = delete;
  Key(std::string_view, std::string_view, detail::TwoLiterals) = delete;
  /// @}

 private:
  Key(std::string text, std::string item) : text_(std::move(text)), item_(std::move(item)) {}

  std::string text_;
  std::string given_;  // empty if it equals text_
  std::string item_;
  std::string placed_by_;  // empty if it equals item_
  int number_ = 0;
};

}  // namespace memcachedlock
