// Remembers whether a server accepts the client's password as given, or only without its newlines
// and byte order mark.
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

  [[nodiscard]] const std::string* preferred_form() const noexcept {
    return preferred_form_.load();
  }
  [[nodiscard]] bool has_two_forms() const noexcept { return original_ != trimmed_; }
  /// Switches from the trimmed to the original password, or the reverse, after the server has
  /// rejected `rejected_form`. Returns the form to try next.
  const std::string* switch_after_rejection(const std::string* rejected_form) noexcept {
    return preferred_form_ = rejected_form == &original_ ? &trimmed_ : &original_;
  }

 private:
  const std::string& original_;
  const std::string trimmed_;
  std::atomic<const std::string*> preferred_form_{&trimmed_};
};

}  // namespace memcachedlock::detail
