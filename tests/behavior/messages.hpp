// Makes the texts of errors and warnings independent of the cell in which they occur.
#pragma once

#include <string>
#include <string_view>

namespace behavior {

inline std::string_view placeholder_for(std::string_view word) {
  if (word.find_first_of("0123456789") == std::string_view::npos) return word;
  if (word.starts_with("127.")) return "SERVER";
  if (word.find('/') != std::string_view::npos) return "KEY";
  return word.starts_with('p') ? "HOLDER" : "N";
}

/// Replaces each word that contains a digit with a placeholder.
inline std::string normalize(std::string_view text) {
  std::string result;
  while (!text.empty()) {
    std::string_view word = text.substr(0, text.find_first_of(" ,;()'\"`"));
    if (word.ends_with(':')) word.remove_suffix(1);
    if (word.empty()) word = text.substr(0, 1);
    result += placeholder_for(word);
    text.remove_prefix(word.size());
  }
  return result;
}

}  // namespace behavior
