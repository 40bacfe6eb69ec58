// A socket that never blocks, and waits for it that have a deadline.
#pragma once

#include <string>
#include <string_view>
#include <utility>

#include "../platform/clock.hpp"

namespace memcachedlock::detail {

/// Owns a file descriptor. All functions but the destructor throw Failure.
class Descriptor {
 public:
  Descriptor() = default;
  /// Takes the result of the call that has just made the descriptor, or failed.
  explicit Descriptor(int number);
  /// Returns a descriptor that only keeps its number free for a later use.
  static Descriptor placeholder();
  ~Descriptor();
  Descriptor(Descriptor&& other) noexcept : number_(std::exchange(other.number_, -1)) {}
  Descriptor& operator=(Descriptor&& other) noexcept {
    std::swap(number_, other.number_);
    return *this;
  }
  /// -1 if there is none.
  [[nodiscard]] int get() const noexcept { return number_; }

  /// Waits for the `events` of poll().
  void wait(short events, Clock::time_point deadline) const;
  void send(std::string_view bytes, Clock::time_point deadline) const;
  /// Appends some of the bytes that have come, if any. Returns false at the end of the stream.
  bool receive_now(std::string& bytes) const;

 private:
  int number_ = -1;
};

/// Returns what the `errno` of a connection means, and what to do.
std::string explain_errno(int error);
bool is_out_of_descriptors(int error);
/// Throws the Failure for an `errno`.
[[noreturn]] void raise_errno(int error);

}  // namespace memcachedlock::detail
