#include "marker.hpp"

#include <fmt/format.h>

#include "../base/text.hpp"
#include "words.hpp"

namespace memcachedlock::detail {

namespace {

constexpr std::string_view marker_format_tag = "mcl-note1";
constexpr std::string_view wait_edge_format_tag = "mcl-wait1";

}  // namespace

std::string granted_marker_text(std::uint64_t metadata_id) {
  return fmt::format(" {:016x}", metadata_id);
}

bool granted_marker_matches(std::string_view value, std::uint64_t metadata_id) {
  return !value.starts_with(' ') || value.contains(granted_marker_text(metadata_id));
}

std::string MarkerValue::encode() const {
  return fmt::format("{} {} {}", marker_format_tag, metadata_id_or_cas, number);
}

std::optional<MarkerValue> MarkerValue::parse(std::string_view text) {
  if (next_word(text) != marker_format_tag) return {};
  const auto metadata_id_or_cas = next_number(text);
  const auto number = next_number(text);
  if (!metadata_id_or_cas || !number || *number > max_unix_seconds || !text.empty()) return {};
  return MarkerValue{*metadata_id_or_cas, *number};
}

/// The item name contains only a hash of the acquisition id, so that listing the server's keys does
/// not reveal the secret acquisition id.
std::string wait_edge_name(std::string_view prefix, std::string_view acquisition_id) {
  return fmt::format("{}^waits^{}", prefix, to_safe_token(acquisition_id, 0));
}

std::string WaitEdge::encode() const { return fmt::format("{} {}", wait_edge_format_tag, item); }

std::optional<WaitEdge> WaitEdge::parse(std::string_view text) {
  if (next_word(text) != wait_edge_format_tag) return {};
  const std::string_view item = next_word(text);
  if (item.empty() || !text.empty()) return {};
  return WaitEdge{std::string(item)};
}

}  // namespace memcachedlock::detail
