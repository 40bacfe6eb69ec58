// The keys of one `gets`, and the writes that wait for the item of each key.
#pragma once

#include <array>
#include <cstddef>
#include <limits>
#include <memory_resource>
#include <span>
#include <string_view>
#include <unordered_map>
#include <utility>

#include "deleted_keys.hpp"
#include "item_write.hpp"

namespace memcachedlock::detail {

/// Lists each key once, in the order in which it was first added. Refers to the text of the keys,
/// which must outlive this object.
class KeysToRead {
 public:
  /// In a request that combines those of several threads, several writes may have the same key.
  explicit KeysToRead(std::span<const ItemWrite> writes) {
    keys_.reserve(writes.size() + 1);
    last_write_of_key_.reserve(writes.size() + 1);
    previous_write_.reserve(writes.size());
    for (std::size_t index = 0; index < writes.size(); ++index)
      previous_write_.push_back(std::exchange(insert(writes[index].key), index));
  }

  void add(std::string_view key) { (void)insert(key); }
  void add(const DeletedKeys& keys) {
    keys.for_each([this](std::string_view key) { add(key); });
  }
  [[nodiscard]] std::size_t size() const noexcept { return keys_.size(); }
  [[nodiscard]] std::span<const std::string_view> all() const noexcept { return keys_; }

  /// Calls `on_write` with the index of each write of `key`. Returns whether `key` is listed.
  template <class F>
  [[nodiscard]] bool for_each_write_of(std::string_view key, const F& on_write) const {
    const auto found = last_write_of_key_.find(key);
    if (found == last_write_of_key_.end()) return false;
    for (std::size_t index = found->second; index != no_write; index = previous_write_[index])
      on_write(index);
    return true;
  }

 private:
  static constexpr std::size_t no_write = std::numeric_limits<std::size_t>::max();

  std::size_t& insert(std::string_view key) {
    const auto [position, is_new] = last_write_of_key_.try_emplace(key, no_write);
    if (is_new) keys_.push_back(key);
    return position->second;
  }

  // A small request needs no heap, because a release must work when memory is exhausted.
  std::array<std::byte, 8'192> buffer_;
  std::pmr::monotonic_buffer_resource memory_{buffer_.data(), buffer_.size(),
                                              std::pmr::new_delete_resource()};
  std::pmr::vector<std::string_view> keys_{&memory_};
  std::pmr::unordered_map<std::string_view, std::size_t> last_write_of_key_{&memory_};
  std::pmr::vector<std::size_t> previous_write_{&memory_};  // links the writes of one key
};

}  // namespace memcachedlock::detail
