// The functions of libc for descriptors and host names, as a simulated process sees them. The
// dynamic linker prefers them to the real ones, because the program exports them.
#include <arpa/inet.h>
#include <fcntl.h>
#include <netdb.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <limits>

#include "simulator/network.hpp"
#include "simulator/random.hpp"
#include "simulator/real.hpp"
#include "simulator/scheduler.hpp"
#include "simulator/trace.hpp"

namespace sim {
namespace {

constexpr int first_descriptor = 1'000;  // lower ones are real

bool is_simulated(int descriptor) { return running != nullptr && descriptor >= first_descriptor; }

std::shared_ptr<File>& slot_of(int descriptor) {
  auto& files = running->process.files;
  const auto at = static_cast<std::size_t>(descriptor - first_descriptor);
  if (at >= files.size() || files[at] == nullptr) fail("descriptor {} is not open", descriptor);
  return files[at];
}

template <class Kind>
Kind& file_as(int descriptor) {
  auto* const file = dynamic_cast<Kind*>(slot_of(descriptor).get());
  if (file == nullptr) fail("descriptor {} is of another kind", descriptor);
  return *file;
}

/// Unlike file_as(), returns null for any other descriptor.
template <class Kind>
Kind* find_file(int descriptor) {
  const auto& files = running->process.files;
  const auto at = static_cast<std::size_t>(descriptor - first_descriptor);
  return at < files.size() ? dynamic_cast<Kind*>(files[at].get()) : nullptr;
}

int add_descriptor(std::shared_ptr<File> file, int flags) {
  file->is_blocking = (flags & O_NONBLOCK) == 0;
  auto& files = running->process.files;
  auto free = std::find(files.begin(), files.end(), nullptr);
  if (free == files.end()) free = files.emplace(files.end());
  *free = std::move(file);
  return first_descriptor + static_cast<int>(free - files.begin());
}

/// Turns a negative errno into the result of a failed call.
template <class Number>
Number with_errno(Number result) {
  if (result >= 0) return result;
  errno = static_cast<int>(-result);
  return -1;
}

void await(const File& file, int events) {
  while ((file.events() & events) == 0) wait(&file);
}

Endpoint endpoint_of(const sockaddr* address) {
  if (address->sa_family != AF_INET) fail("only IPv4 is simulated");
  const auto* const internet = reinterpret_cast<const sockaddr_in*>(address);
  return {ntohl(internet->sin_addr.s_addr), ntohs(internet->sin_port)};
}

int copy_out(Endpoint endpoint, sockaddr* address, socklen_t* size) {
  const sockaddr_in internet{AF_INET, htons(endpoint.port), {htonl(endpoint.ip)}, {}};
  *size = sizeof internet;
  std::memcpy(address, &internet, sizeof internet);
  return 0;
}

bool is_tcp(const pollfd& polled) {
  return dynamic_cast<const TcpSocket*>(slot_of(polled.fd).get()) != nullptr;
}

int count_ready(std::span<pollfd> polled) {
  for (pollfd& one : polled)
    one.revents = static_cast<short>(slot_of(one.fd)->events() & (one.events | POLLERR | POLLHUP));
  return static_cast<int>(
      std::ranges::count_if(polled, [](pollfd one) { return one.revents != 0; }));
}

int poll_until(std::span<pollfd> polled, Time deadline) {
  std::array<const void*, 4> files{};
  if (polled.size() > files.size()) fail("a poll() of so many descriptors is not simulated");
  const Time began = now();
  for (bool has_timed_out = false;;) {
    const int ready = count_ready(polled);
    for (std::size_t at = 0; at < polled.size(); ++at) files[at] = slot_of(polled[at].fd).get();
    if (ready == 0 && has_timed_out && is_schedule_fixed() && std::ranges::any_of(polled, is_tcp))
      running->socket_timeouts.insert({began, now()});
    if (ready > 0 || has_timed_out) return ready;
    has_timed_out = !wait(std::span(files).first(polled.size()), deadline);
  }
}

struct AddressInfo : addrinfo {
  sockaddr_in address;
};

}  // namespace
}  // namespace sim

using namespace sim;

extern "C" {

int socket(int family, int type, int /*protocol*/) noexcept {
  step();
  if (family != AF_INET) return with_errno(-EAFNOSUPPORT);
  const bool is_stream = (type & ~(SOCK_NONBLOCK | SOCK_CLOEXEC)) == SOCK_STREAM;
  if (is_stream) return add_descriptor(std::make_shared<TcpSocket>(this_host()), type);
  return add_descriptor(std::make_shared<UdpSocket>(this_host()), type);
}

int pipe2(int ends[2], int flags) noexcept {
  if (running == nullptr) return SIM_REAL(pipe2)(ends, flags);
  const auto pipe = std::make_shared<Pipe>();
  ends[0] = add_descriptor(pipe, flags);
  ends[1] = add_descriptor(pipe, flags);
  return 0;
}

int close(int descriptor) {
  if (!is_simulated(descriptor)) return SIM_REAL(close)(descriptor);
  step();
  std::exchange(slot_of(descriptor), nullptr)->close();
  return 0;
}

int connect(int descriptor, const sockaddr* address, socklen_t /*size*/) {
  auto& socket = file_as<Socket>(descriptor);
  const int result = socket.connect(endpoint_of(address));
  if (result != -EINPROGRESS || !socket.is_blocking) return with_errno(result);
  await(socket, POLLOUT);
  return with_errno(-file_as<TcpSocket>(descriptor).take_error());
}

int bind(int descriptor, const sockaddr* address, socklen_t /*size*/) noexcept {
  return with_errno(file_as<Socket>(descriptor).bind(endpoint_of(address)));
}

int listen(int /*descriptor*/, int /*backlog*/) noexcept { return 0; }

int accept4(int descriptor, sockaddr* /*address*/, socklen_t* /*size*/, int flags) {
  auto& listener = file_as<TcpSocket>(descriptor);
  await(listener, POLLIN);
  auto connection = listener.accept();
  return connection != nullptr ? add_descriptor(std::move(connection), flags) : with_errno(-EINVAL);
}

int shutdown(int descriptor, int how) noexcept {
  return with_errno(file_as<TcpSocket>(descriptor).shutdown(how));
}

int getsockname(int descriptor, sockaddr* address, socklen_t* size) noexcept {
  const auto* const socket = find_file<Socket>(descriptor);
  return socket != nullptr ? copy_out(socket->local(), address, size) : with_errno(-EBADF);
}

int getpeername(int descriptor, sockaddr* address, socklen_t* size) noexcept {
  const auto* const socket = find_file<TcpSocket>(descriptor);
  return socket != nullptr ? copy_out(socket->remote(), address, size) : with_errno(-EBADF);
}

int setsockopt(int descriptor, int level, int name, const void* value,
               socklen_t /*size*/) noexcept {
  if (level != SOL_SOCKET || name != SO_LINGER) return 0;
  const auto* const lingering = static_cast<const linger*>(value);
  if (lingering->l_onoff != 0 && lingering->l_linger == 0) {
    file_as<TcpSocket>(descriptor).abort_at_close();
  }
  return 0;
}

int getsockopt(int descriptor, int /*level*/, int name, void* value, socklen_t* /*size*/) noexcept {
  if (name == SO_SNDBUF) {
    *static_cast<int*>(value) = std::numeric_limits<int>::max();
    return 0;
  }
  if (name != SO_ERROR) fail("the socket option {} is not simulated", name);
  *static_cast<int*>(value) = file_as<TcpSocket>(descriptor).take_error();
  return 0;
}

ssize_t send(int descriptor, const void* bytes, size_t size, int /*flags*/) {
  step();
  const long result = slot_of(descriptor)->write({static_cast<const char*>(bytes), size});
  step();
  return with_errno(result);
}

ssize_t sendto(int descriptor, const void* bytes, size_t size, int /*flags*/,
               const sockaddr* address, socklen_t /*address_size*/) {
  step();
  file_as<UdpSocket>(descriptor)
      .send_to(endpoint_of(address), {static_cast<const char*>(bytes), size});
  return static_cast<ssize_t>(size);
}

ssize_t recv(int descriptor, void* bytes, size_t size, int flags) {
  step();
  const std::shared_ptr<File> file = slot_of(descriptor);
  if (file->is_blocking && (flags & MSG_DONTWAIT) == 0) await(*file, POLLIN);
  const std::span buffer(static_cast<char*>(bytes), size);
  if ((flags & MSG_PEEK) != 0) return with_errno(file_as<TcpSocket>(descriptor).peek(buffer));
  return with_errno(file->read(buffer));
}

ssize_t read(int descriptor, void* bytes, size_t size) {
  if (!is_simulated(descriptor)) return SIM_REAL(read)(descriptor, bytes, size);
  return recv(descriptor, bytes, size, 0);
}

ssize_t write(int descriptor, const void* bytes, size_t size) {
  if (running != nullptr && descriptor == STDERR_FILENO) {
    standard_error().append(static_cast<const char*>(bytes), size);
    return static_cast<ssize_t>(size);
  }
  if (!is_simulated(descriptor)) return SIM_REAL(write)(descriptor, bytes, size);
  return send(descriptor, bytes, size, 0);
}

int poll(pollfd* polled, nfds_t size, int limit_ms) {
  step();
  if (size == 1 && polled->fd == STDERR_FILENO) {
    polled->revents = POLLOUT;
    return 1;
  }
  if (limit_ms == 0) return count_ready({polled, size});
  return poll_until({polled, size}, limit_ms < 0 ? never : deadline_after(limit_ms * 1ms));
}

int ppoll(pollfd* polled, nfds_t size, const timespec* limit, const sigset_t* /*mask*/) {
  step();
  if (limit == nullptr) return poll_until({polled, size}, never);
  return poll_until({polled, size}, deadline_after(limit->tv_sec * 1s + Time(limit->tv_nsec)));
}

int getaddrinfo(const char* host, const char* port, const addrinfo* hints, addrinfo** found) {
  NameEntry entry{{host}};
  if (in_addr numeric{}; inet_pton(AF_INET, host, &numeric) != 1) {
    if ((hints->ai_flags & AI_NUMERICHOST) != 0) return EAI_NONAME;
    if ((hints->ai_flags & AI_ADDRCONFIG) != 0) return EAI_NONAME;  // all addresses are loopback
    entry = look_up(host);
    sim::sleep(entry.delay);
  }
  *found = nullptr;
  for (auto ip = entry.addresses.rbegin(); ip != entry.addresses.rend(); ++ip) {
    auto* const info = new AddressInfo{};
    info->ai_family = info->address.sin_family = AF_INET;
    info->address.sin_port = htons(port != nullptr ? static_cast<in_port_t>(std::stoi(port)) : 0);
    inet_pton(AF_INET, ip->c_str(), &info->address.sin_addr);
    info->ai_socktype = hints->ai_socktype;
    info->ai_addr = reinterpret_cast<sockaddr*>(&info->address);
    info->ai_addrlen = sizeof info->address;
    info->ai_next = std::exchange(*found, info);
  }
  return *found != nullptr ? 0 : EAI_NONAME;
}

void freeaddrinfo(addrinfo* found) noexcept {
  while (found != nullptr) delete static_cast<AddressInfo*>(std::exchange(found, found->ai_next));
}

}  // extern "C"
