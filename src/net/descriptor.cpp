#include "descriptor.hpp"

#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <system_error>

#include "../base/failure.hpp"
#include "../platform/thread_guards.hpp"

namespace memcachedlock::detail {

void raise_errno(int error) {
  const bool is_absent = error == ECONNREFUSED || error == ENOENT;  // ENOENT: no Unix socket
  std::string text = std::generic_category().message(error);
  if (error == EMFILE || error == ENFILE) text += "; raise the limit of open files (ulimit -n)";
  throw Failure(is_absent ? Failure::Kind::absent : Failure::Kind::disconnected, text);
}

Descriptor::Descriptor(int number) : number_(number) {
  if (number < 0) raise_errno(errno);
}

Descriptor::~Descriptor() {
  if (number_ < 0) return;
  const NoCancellation meanwhile;
  close(number_);
}

void Descriptor::wait(short events, Clock::time_point deadline) const {
  for (;;) {
    const auto left = std::chrono::ceil<std::chrono::milliseconds>(deadline - Clock::now());
    if (left.count() <= 0) throw Failure(Failure::Kind::timeout, "no answer in time");
    pollfd one{number_, events, 0};
    const auto time = std::min<std::chrono::milliseconds>(left, max_sleep);
    const int ready = poll(&one, 1, static_cast<int>(time.count()));
    if (ready > 0) return;
    if (ready < 0 && errno != EINTR) raise_errno(errno);
  }
}

void Descriptor::send(std::string_view bytes, Clock::time_point deadline) const {
  while (!bytes.empty()) {
    const ssize_t sent = ::send(number_, bytes.data(), bytes.size(), MSG_NOSIGNAL);
    if (sent < 0 && errno != EINTR && errno != EAGAIN) raise_errno(errno);
    bytes.remove_prefix(static_cast<std::size_t>(std::max<ssize_t>(sent, 0)));
    if (!bytes.empty()) wait(POLLOUT, deadline);
  }
}

bool Descriptor::receive_now(std::string& bytes) const {
  std::array<char, 16'384> part;  // NOLINT(*-member-init): only what was received is read
  const ssize_t count = recv(number_, part.data(), part.size(), 0);
  if (count < 0 && errno != EINTR && errno != EAGAIN) raise_errno(errno);
  if (count > 0) bytes.append(part.data(), static_cast<std::size_t>(count));
  return count != 0;
}

}  // namespace memcachedlock::detail
