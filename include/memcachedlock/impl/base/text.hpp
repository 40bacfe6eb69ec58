// String helpers for parsing settings and numbers and for formatting keys and messages.
#pragma once

#include <charconv>
#include <exception>
#include <optional>
#include <string>
#include <string_view>
#include <system_error>

namespace memcachedlock::detail {

inline constexpr std::string_view white_space = " \t\r\n";

/// Removes what reading a value from a file may add: a byte order mark and trailing line breaks.
std::string_view without_bom_and_newlines(std::string_view text);

/// Removes what editors and configuration files put around a value: a byte order mark, whitespace,
/// and one pair of quotation marks.
std::string_view strip_setting(std::string_view text);

/// Returns a hint to append to the error about an invalid setting if its value contains a comment
/// or is surrounded by whitespace or quotes, and "" otherwise. The hint never shows the value.
std::string malformed_setting_hint(std::string_view name, std::string_view value);

/// Converts ASCII letters to lowercase, regardless of the locale.
std::string lower_case(std::string_view text);

/// Returns the first 80 bytes of `text`, escaped for use in a message. Never cuts a UTF-8 character
/// in half.
std::string excerpt(std::string_view text);

/// Returns whether the text may be a private key (PEM or Base64) or a PKCS#11 URI, which can
/// contain a PIN.
bool may_be_private_key(std::string_view text);
/// Returns the excerpt() of a setting, or "..." if the setting may be a private key.
std::string redacted_setting(std::string_view text);

/// Returns the SHA-256 of the text in hex.
std::string hex_digest(std::string_view text);

/// Returns the text unchanged if it is printable ASCII without spaces or '^', is at most
/// `max_length` bytes long, and does not look like a digest. Otherwise returns its SHA-256 in hex.
/// Distinct inputs therefore yield distinct tokens.
std::string to_safe_token(std::string_view text, std::size_t max_length);

/// Whether the text looks like a SHA-256 in hex.
bool is_digest(std::string_view text);

/// Replaces each byte other than letters, digits and `-._~/` with `%XX`.
std::string percent_encoded(std::string_view text);
/// Replaces each `%XX` with the byte that it encodes.
std::string percent_decoded(std::string_view text);

/// Parses the whole text as a number. Returns nullopt if it is malformed or out of range.
template <class Number, int base = 10>
std::optional<Number> parse_number(std::string_view text) {
  Number number{};
  const char* const end = text.data() + text.size();
  const auto [rest, error] = std::from_chars(text.data(), end, number, base);
  if (text.empty() || error != std::errc{} || rest != end) return std::nullopt;
  return number;
}

/// Returns the string that `make_text` builds, or "out of memory" if it throws. That fallback fits
/// into std::string's inline buffer and needs no allocation, so this function never throws and is
/// safe to call in the middle of releasing a lock.
template <class F>
std::string text_or_out_of_memory(const F& make_text) noexcept {
  try {
    return std::string(make_text());
  } catch (const std::exception&) {
    return "out of memory";
  }
}

}  // namespace memcachedlock::detail
