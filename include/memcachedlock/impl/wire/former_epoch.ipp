#include "former_epoch.hpp"

#include <fmt/format.h>

#include "server_item.hpp"
#include "words.hpp"

namespace memcachedlock::detail {

namespace {

constexpr std::string_view epoch_version = "mcl-epoch1";

}  // namespace

std::string FormerEpoch::encode() const {
  return fmt::format("{} {} {}", epoch_version, number, max_lease.count());
}

std::optional<FormerEpoch> FormerEpoch::parse(std::string_view text) {
  if (next_word(text) != epoch_version) return {};
  const auto number = next_number(text);
  const auto lease = next_lease(text);
  if (!number || *number == 0 || *number > ServerItem::max_number || !lease || !text.empty()) {
    return {};
  }
  return FormerEpoch{*number, *lease};
}

}  // namespace memcachedlock::detail
