// A non-blocking socket whose waits have a deadline.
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
  /// Takes ownership of the result of a call such as socket(). If that result is negative, throws
  /// the Failure that corresponds to errno.
  explicit Descriptor(int fd);
  /// Returns an unused descriptor that reserves a slot in the descriptor table for later use.
  static Descriptor placeholder();
  ~Descriptor();
  Descriptor(Descriptor&& other) noexcept : fd_(std::exchange(other.fd_, -1)) {}
  Descriptor& operator=(Descriptor&& other) noexcept {
    std::swap(fd_, other.fd_);
    return *this;
  }
  /// Returns the descriptor, or -1 if there is none.
  [[nodiscard]] int get() const noexcept { return fd_; }

  /// Waits until poll() reports one of `events`. Throws a timeout Failure at `deadline`.
  void wait(short events, Clock::time_point deadline) const;
  void send(std::string_view bytes, Clock::time_point deadline) const;
  /// Appends bytes that have already arrived, without blocking. Returns false at end of stream.
  bool receive_now(std::string& bytes) const;

 private:
  int fd_ = -1;
};

/// Returns a description of a socket `errno`, with advice on how to fix it.
std::string explain_errno(int error);
bool is_out_of_descriptors(int error);
/// Throws the Failure for an `errno`.
[[noreturn]] void throw_errno(int error);

}  // namespace memcachedlock::detail
