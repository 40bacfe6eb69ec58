// Reads and writes short texts: settings, words, numbers and messages.
#pragma once

#include <charconv>
#include <exception>
#include <optional>
#include <string>
#include <string_view>
#include <system_error>

namespace memcachedlock::detail {

inline constexpr std::string_view white_space = " \t\r\n";

/// The text without what a file adds to a value: a byte order mark, and line ends behind it.
std::string_view without_bom_and_newlines(std::string_view text);

/// The text without what editors and configuration files put around a value: a byte order mark,
/// white space, and one pair of quotation marks.
std::string_view strip_setting(std::string_view text);

/// Returns a clause for the error about a setting that has failed, if its value has a comment, or
/// blanks or quotation marks around it. Otherwise returns "". The clause does not show the value.
std::string stray_text_hint(std::string_view name, std::string_view value);

/// The text with ASCII letters in lower case, whatever the program's locale is.
std::string lower_case(std::string_view text);

/// The beginning of `text` for messages, up to 80 bytes, without half a character at its end.
std::string excerpt(std::string_view text);

/// Whether the text may be a private key, in PEM format or in Base64, or a URI that may have its
/// PIN.
bool may_be_private_key(std::string_view text);
/// The excerpt() of a setting, or "..." if it may_be_private_key().
std::string redacted_setting(std::string_view text);

/// The text itself if it is printable ASCII without spaces and '^', no longer than `most`, and not
/// 64 digits 0-9a-f. Otherwise its SHA-256 in hex. Different texts give different words.
std::string to_safe_token(std::string_view text, std::size_t most);

/// Whether the text looks like a SHA-256 in hex.
bool is_digest(std::string_view text);

/// The text with `%XX` for each byte that is not a letter, a digit or one of `-._~/`.
std::string percent_encoded(std::string_view text);
/// The text with a byte in place of each `%XX`.
std::string percent_decoded(std::string_view text);

/// The number that the whole text is. Nothing if it is no number, or out of the type's range.
template <class Number, int base = 10>
std::optional<Number> parse_number(std::string_view text) {
  Number number{};
  const char* const end = text.data() + text.size();
  const auto [rest, error] = std::from_chars(text.data(), end, number, base);
  if (text.empty() || error != std::errc{} || rest != end) return std::nullopt;
  return number;
}

/// Returns the text that `make` returns, or "out of memory" if it throws. That text needs no
/// allocation. So the caller can always go on to unlock a mutex or to end a release.
template <class F>
std::string text_or_oom(const F& make) noexcept {
  try {
    return std::string(make());
  } catch (const std::exception&) {
    return "out of memory";
  }
}

}  // namespace memcachedlock::detail
