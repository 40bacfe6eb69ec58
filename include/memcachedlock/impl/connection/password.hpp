// Which form of the client's password a server accepts.
#pragma once

#include <atomic>
#include <string>

#include "../base/text.hpp"

namespace memcachedlock::detail {

/// A password that was read from a file often includes a newline or a byte order mark. The server's
/// password usually lacks them, but it may come from the same file, so both the trimmed and the
/// original form are tried. Thread-safe.
class Password {
 public:
  /// Keeps a reference to `original`.
  explicit Password(const std::string& original)
      : original_(original), trimmed_(without_bom_and_newlines(original)) {}

  [[nodiscard]] const std::string* preferred_form() const noexcept { return preferred_.load(); }
  /// Makes the form other than `refused` the preferred one and returns it. Returns null if both
  /// forms are identical.
  const std::string* switch_after_rejection(const std::string* refused) noexcept {
    if (original_ == trimmed_) return nullptr;
    return preferred_ = refused == &original_ ? &trimmed_ : &original_;
  }

 private:
  const std::string& original_;
  const std::string trimmed_;
  std::atomic<const std::string*> preferred_{&trimmed_};
};

}  // namespace memcachedlock::detail
