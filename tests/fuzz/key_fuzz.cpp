// Fuzzes the text and the scope of a key. The item's name must be valid for memcached, must not be
// that of the server's own item, and must change with text and scope. The name that operators see
// must lead back to the same item.
#include <algorithm>
#include <cstdint>
#include <cstdlib>
#include <string>
#include <string_view>

#include "base/key_name.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/key.hpp"

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
  using namespace memcachedlock;
  const std::string_view all(reinterpret_cast<const char*>(data), size);
  const auto middle = std::min(all.find('\n'), all.size());
  const std::string_view scope = all.substr(0, middle);
  const std::string_view text = middle < all.size() ? all.substr(middle + 1) : "";
  try {
    const Key key("prefix:", scope, text);
    const std::string& item = key.item();
    const bool plain =
        std::all_of(item.begin(), item.end(), [](char c) { return c > ' ' && c <= '~'; });
    if (!plain || item.size() > 250 || item == memcachedlock::detail::metadata_item("prefix:"))
      std::abort();
    const std::string place = "-@host:1:2" + detail::lock_name_suffix(scope, key);
    const std::string name = detail::parse_key_name(place, "prefix:", item);
    const auto meant = detail::candidate_keys("prefix:", {}, name.empty() ? item.substr(7) : name);
    const auto is_it = [&](const Key& one) { return one.item() == item; };
    if (std::none_of(meant.begin(), meant.end(), is_it)) std::abort();
    if (Key("prefix:", scope, std::string(text) + "x").item() == item) std::abort();
    if (Key("prefix:", std::string(scope) + "x", text).item() == item) std::abort();
  } catch (const InvalidKey&) {
    if (!text.empty()) std::abort();
  }
  return 0;
}
