// An array with a run-time size that avoids heap allocation when it is small.
#pragma once

#include <array>
#include <cassert>
#include <cstddef>
#include <memory>
#include <utility>

namespace memcachedlock::detail {

/// Stores up to `inline_capacity` elements inline, because most locks have a single key and
/// releasing them must work when the process is out of memory. Elements are default-constructed.
template <class T, std::size_t inline_capacity = 1>
class SmallArray {
 public:
  SmallArray() = default;
  explicit SmallArray(std::size_t size) : size_(size) {
    if (size > inline_capacity) heap_elements_ = std::make_unique<T[]>(size);  // NOLINT(*-c-arrays)
  }
  SmallArray(SmallArray&& other) noexcept { *this = std::move(other); }
  SmallArray& operator=(SmallArray&& other) noexcept {
    size_ = std::exchange(other.size_, 0);
    inline_elements_ = std::move(other.inline_elements_);
    heap_elements_ = std::move(other.heap_elements_);
    return *this;
  }
  ~SmallArray() = default;

  [[nodiscard]] std::size_t size() const noexcept { return size_; }
  [[nodiscard]] T* begin() noexcept {
    return heap_elements_ ? heap_elements_.get() : inline_elements_.data();
  }
  [[nodiscard]] const T* begin() const noexcept {
    return heap_elements_ ? heap_elements_.get() : inline_elements_.data();
  }
  [[nodiscard]] T* end() noexcept { return begin() + size_; }
  [[nodiscard]] const T* end() const noexcept { return begin() + size_; }
  T& operator[](std::size_t index) noexcept {
    assert(index < size_);
    return begin()[index];
  }
  const T& operator[](std::size_t index) const noexcept {
    assert(index < size_);
    return begin()[index];
  }

 private:
  std::size_t size_ = 0;
  std::array<T, inline_capacity> inline_elements_;
  std::unique_ptr<T[]> heap_elements_;  // NOLINT(*-c-arrays)
};

}  // namespace memcachedlock::detail
