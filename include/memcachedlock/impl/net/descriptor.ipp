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

namespace {

bool errno_means_not_listening(int error) {
  return error == ECONNREFUSED || error == ENOENT ||
         error == ENOTDIR;  // ENOENT and ENOTDIR mean a missing Unix socket.
}

const char* advice_for_errno(int error) {
  switch (error) {
    case EMFILE:
      return "; raise the open file limit (ulimit -n) of this process";
    case ENFILE:
      return "; raise the open file limit (fs.file-max) of this host";
    case EADDRINUSE:
    case EADDRNOTAVAIL:
      return "; this host has no free local port or address to connect from";
    case ENOBUFS:
    case ENOMEM:
      return "; this host has no memory left for a connection";
    case EACCES:
    case EPERM:
    case EAFNOSUPPORT:
      return "; this host forbids the connection: check the sandbox of this process, or the "
             "permissions of a Unix socket (memcached -a)";
    case ENETDOWN:
    case ENETUNREACH:
    case EHOSTDOWN:
    case EHOSTUNREACH:
      return "; check the address, that the host is up, and the routes and firewalls";
    case EAGAIN:
    case ENOTCONN:
      return "; memcached is not accepting connections: check whether it is hung";
    default:
      return "; check memcached and the network";
  }
}

}  // namespace

std::string explain_errno(int error) {
  if (errno_means_not_listening(error))
    return "nothing is listening at that address; check the address, and that memcached is running";
  return std::generic_category().message(error) + advice_for_errno(error);
}

bool is_out_of_descriptors(int error) { return error == EMFILE || error == ENFILE; }

void throw_errno(int error) {
  throw Failure(
      errno_means_not_listening(error) ? Failure::Kind::not_listening : Failure::Kind::disconnected,
      explain_errno(error));
}

Descriptor Descriptor::placeholder() {
  return Descriptor(socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0));
}

Descriptor::Descriptor(int fd) : fd_(fd) {
  if (fd < 0) throw_errno(errno);
}

Descriptor::~Descriptor() {
  if (fd_ < 0) return;
  const NoCancellation no_cancellation;
  close(fd_);
}

void Descriptor::wait(short events, Clock::time_point deadline) const {
  for (;;) {
    const auto remaining = std::chrono::ceil<std::chrono::milliseconds>(deadline - Clock::now());
    if (remaining.count() <= 0)
      throw Failure(Failure::Kind::timeout,
                    "no response in time; check that memcached is running at that address, and "
                    "that no firewall drops its packets");
    pollfd poll_entry{fd_, events, 0};
    const auto poll_timeout = std::min<std::chrono::milliseconds>(remaining, max_sleep);
    const int ready_count = poll(&poll_entry, 1, static_cast<int>(poll_timeout.count()));
    if (ready_count > 0) return;
    if (ready_count < 0 && errno != EINTR) throw_errno(errno);
  }
}

void Descriptor::send(std::string_view bytes, Clock::time_point deadline) const {
  while (!bytes.empty()) {
    const ssize_t bytes_sent = ::send(fd_, bytes.data(), bytes.size(), MSG_NOSIGNAL);
    if (bytes_sent < 0 && errno != EINTR && errno != EAGAIN) throw_errno(errno);
    bytes.remove_prefix(static_cast<std::size_t>(std::max<ssize_t>(bytes_sent, 0)));
    if (!bytes.empty()) wait(POLLOUT, deadline);
  }
}

bool Descriptor::receive_now(std::string& bytes) const {
  std::array<char, 16'384> buffer;  // NOLINT(*-member-init): only what was received is read
  const ssize_t count = recv(fd_, buffer.data(), sizeof buffer, 0);
  if (count < 0 && errno != EINTR && errno != EAGAIN) throw_errno(errno);
  if (count > 0) bytes.append(buffer.data(), static_cast<std::size_t>(count));
  return count != 0;
}

}  // namespace memcachedlock::detail
