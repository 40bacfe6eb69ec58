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
  /// Keeps a reference to `given`.
  explicit Password(const std::string& given)
      : given_(given), trimmed_(without_bom_and_newlines(given)) {}

  [[nodiscard]] const std::string* preferred_form() const noexcept { return likely_.load(); }
  /// Makes the form other than `refused` the preferred one and returns it. Returns null if both
  /// forms are identical.
  const std::string* switch_after_rejection(const std::string* refused) noexcept {
    if (given_ == trimmed_) return nullptr;
    return likely_ = refused == &given_ ? &trimmed_ : &given_;
  }

 private:
  const std::string& given_;
  const std::string trimmed_;
  std::atomic<const std::string*> likely_{&trimmed_};
};

}  // namespace memcachedlock::detail
