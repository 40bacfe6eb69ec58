#include "notification.hpp"

#include <fmt/format.h>

#include <cassert>

#include "words.hpp"

namespace memcachedlock::detail {

namespace {

constexpr std::string_view grant_heading = "mcl-grant1 ";
constexpr std::string_view queue_heading = "mcl-queue1 ";

bool constant_time_equals(std::string_view one, std::string_view other) {
  assert(one.size() == other.size());
  unsigned char differs = 0;
  for (std::size_t index = 0; index < one.size(); ++index) {
    differs = static_cast<unsigned char>(differs | (one[index] ^ other[index]));
  }
  return differs == 0;
}

/// Returns the text after the heading, or an empty view unless that text begins with an acquisition
/// id of `process`.
std::string_view authenticated_payload(std::string_view text, std::string_view heading,
                                       std::string_view process) {
  if (text.size() > GrantMessage::max_size || text.size() < heading.size() + process.size())
    return {};
  if (!constant_time_equals(process, text.substr(heading.size(), process.size()))) return {};
  if (!text.starts_with(heading)) return {};
  return text.substr(heading.size());
}

}  // namespace

std::string GrantMessage::encode(std::string_view acquisition_id, const GrantNotice& grant) {
  return fmt::format("{}{} {} {} {} {} {}", grant_heading, acquisition_id, grant.metadata_id,
                     grant.metadata_cas, grant.cas, grant.alone ? "alone" : "others", grant.record);
}

std::optional<GrantMessage> GrantMessage::decode(std::string_view text, std::string_view process) {
  text = authenticated_payload(text, grant_heading, process);
  if (text.empty()) return std::nullopt;
  GrantMessage message;
  message.acquisition_id = next_word(text);
  const auto metadata_id = next_number(text);
  const auto metadata_cas = next_number(text);
  const auto cas = next_number(text);
  const std::string_view others = next_word(text);
  if (!metadata_id || !metadata_cas || !cas || (others != "alone" && others != "others")) return {};
  message.grant = {.record = std::string(text),
                   .cas = *cas,
                   .metadata_id = *metadata_id,
                   .metadata_cas = *metadata_cas,
                   .alone = others == "alone",
                   .by_datagram = true};
  return message;
}

std::string WaiterArrivedMessage::encode(std::string_view acquisition_id) {
  return fmt::format("{}{}", queue_heading, acquisition_id);
}

std::optional<std::string_view> WaiterArrivedMessage::decode(std::string_view text,
                                                             std::string_view process) {
  const std::string_view acquisition_id = authenticated_payload(text, queue_heading, process);
  if (acquisition_id.empty()) return std::nullopt;
  return acquisition_id;
}

}  // namespace memcachedlock::detail
