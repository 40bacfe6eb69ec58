#include "socket.hpp"

#include <fmt/format.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/socket.h>
#include <sys/un.h>

#include <cerrno>
#include <cstring>
#include <memory>
#include <optional>
#include <utility>

#include "../base/failure.hpp"
#include "../platform/clock.hpp"
#include "../platform/scheduler.hpp"
#include "resolver.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

Descriptor connect_to(const sockaddr* address, socklen_t length, milliseconds limit) {
  Descriptor new_socket(socket(address->sa_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0));
  int error = ::connect(new_socket.get(), address, length) != 0 ? errno : 0;
  if (error == EINPROGRESS) {
    new_socket.wait(POLLOUT, Clock::now() + limit);
    socklen_t size = sizeof error;
    getsockopt(new_socket.get(), SOL_SOCKET, SO_ERROR, &error, &size);
  }
  // ECONNRESET means that the connection was established and then reset. Return the socket anyway,
  // so that the next read or write finds it closed, as if the reset had arrived a moment later.
  if (error != 0 && error != ECONNRESET) throw_errno(error);
  return new_socket;
}

Descriptor connect_to(const std::string& numeric_host, std::uint16_t port, milliseconds limit) {
  addrinfo hints{};
  hints.ai_socktype = SOCK_STREAM;
  hints.ai_flags = AI_NUMERICHOST | AI_NUMERICSERV;
  addrinfo* results = nullptr;
  const int code =
      getaddrinfo(numeric_host.c_str(), fmt::format("{}", port).c_str(), &hints, &results);
  if (code != 0) throw Failure(Failure::Kind::disconnected, gai_strerror(code));
  const std::unique_ptr<addrinfo, decltype(&freeaddrinfo)> results_owner(results, &freeaddrinfo);
  return connect_to(results->ai_addr, results->ai_addrlen, limit);
}

/// Tries the addresses in order, giving each an equal share of the remaining time, and returns the
/// first that connects, with its socket. If all fail, throws the first address's error. The later
/// errors are less informative, because this host may simply have no route to those addresses (IPv6
/// addresses come last).
std::pair<std::string, Descriptor> connect_to_any(const std::vector<std::string>& addresses,
                                                  std::uint16_t port, Clock::time_point deadline) {
  std::optional<Failure> first_failure;
  for (std::size_t index = 0;; ++index) {
    const auto remaining = std::chrono::ceil<milliseconds>(deadline - Clock::now());
    const auto addresses_left = static_cast<milliseconds::rep>(addresses.size() - index);
    try {
      return {addresses[index], connect_to(addresses[index], port, remaining / addresses_left)};
    } catch (const Failure& failure) {
      if (!first_failure) first_failure = failure;
      if (addresses_left == 1) throw Failure(*first_failure);
    }
  }
}

std::string first_reachable_address(const Resolved& dns_result, std::uint16_t port,
                                    Clock::time_point deadline) {
  if (dns_result.is_fresh && dns_result.addresses.size() == 1) return dns_result.addresses.front();
  return connect_to_any(dns_result.addresses, port, deadline).first;
}

/// Throws a specific Failure if the response to a TLS handshake is plaintext that reports
/// memcached's connection limit or does not come from memcached. OpenSSL would report the same
/// error for every plaintext response.
void reject_plaintext_response(std::string_view bytes) {
  if (bytes.empty() || bytes.front() < ' ') return;
  if (bytes.starts_with(connection_limit_response))
    throw Failure(Failure::Kind::disconnected, connection_limit_message);
  if (!bytes.starts_with("ERROR") && !bytes.starts_with("CLIENT_ERROR"))
    throw Failure(Failure::Kind::misconfigured, wrong_service_message);
}

}  // namespace

RawSocket::RawSocket(const ServerAddress& server, const std::optional<TlsOptions>& tls,
                     milliseconds limit, Handshake handshake) {
  if (server.is_unix_socket()) {
    sockaddr_un address{};
    address.sun_family = AF_UNIX;
    std::memcpy(address.sun_path, server.host.data(), server.host.size());
    descriptor_ = connect_to(reinterpret_cast<const sockaddr*>(&address), sizeof address, limit);
    return;
  }
  if (tls) tls_.emplace(*tls);
  const auto deadline = Clock::now() + limit;
  const Resolved dns_result = resolve_cached(server.host, limit);
  descriptor_ = connect_to_any(dns_result.addresses, server.port, deadline).second;
  const int on = 1;
  setsockopt(descriptor(), IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
  if (tls_ && handshake == Handshake::now) perform_handshake(deadline);
}

void RawSocket::perform_handshake(Clock::time_point deadline) try {
  std::string ignored_plaintext;
  bool is_open = tls_->decrypt({}, ignored_plaintext);
  for (;;) {
    descriptor_.send(tls_->take_output(), deadline);
    if (tls_->is_established()) return;
    if (!is_open) {
      throw Failure(Failure::Kind::disconnected,
                    "it closed the connection during the TLS handshake; check that memcached is "
                    "running with -Z");
    }
    descriptor_.wait(POLLIN, deadline);
    std::string bytes;
    is_open = descriptor_.receive_now(bytes);
    if (!std::exchange(has_handshake_response_, true)) reject_plaintext_response(bytes);
    is_open = is_open && tls_->decrypt(bytes, ignored_plaintext);
  }
} catch (const Failure& failure) {
  if (failure.kind != Failure::Kind::timeout) throw;
  Failure timeout(failure.kind,
                  "no response to the TLS handshake in time; check that memcached is not hung, and "
                  "that it is running with -Z");
  timeout.phase = Failure::Phase::handshake;
  throw Failure(timeout);
}

void RawSocket::send(std::string_view text, Clock::time_point deadline) {
  if (!tls_) return descriptor_.send(text, deadline);
  tls_->encrypt(text);
  try {
    descriptor_.send(tls_->take_output(), deadline);
  } catch (const Failure& failure) {
    // A server that rejects our certificate sends an alert before it closes the connection. Reading
    // that alert throws a more useful Failure.
    if (std::string ignored_plaintext; failure.kind != Failure::Kind::timeout)
      (void)receive_now(ignored_plaintext);
    throw;
  }
}

bool RawSocket::receive_now(std::string& text) {
  if (!tls_) return descriptor_.receive_now(text);
  std::string bytes;
  return descriptor_.receive_now(bytes) && (bytes.empty() || tls_->decrypt(bytes, text));
}

bool RawSocket::receive(std::string& text, Clock::time_point deadline) {
  const std::size_t initial_size = text.size();
  for (bool is_open = true; is_open && text.size() == initial_size;) {
    descriptor_.wait(POLLIN, deadline);
    is_open = receive_now(text);
  }
  return text.size() > initial_size;
}

bool RawSocket::is_open_and_idle() noexcept try {
  std::string text;
  return receive_now(text) && text.empty();
} catch (const std::exception&) {
  return false;
}

bool RawSocket::has_event(short event) const {
  pollfd entry{descriptor(), event, 0};
  return poll(&entry, 1, 0) > 0;
}

bool RawSocket::is_unacknowledged() const noexcept {
  // A request can be aborted just after its last bytes were sent, and Linux delays ACKs by 40 ms.
  constexpr unsigned min_silence_ms = 100;
  tcp_info info{};
  socklen_t size = sizeof info;
  return getsockopt(descriptor(), IPPROTO_TCP, TCP_INFO, &info, &size) != 0 ||
         (info.tcpi_unacked > 0 && info.tcpi_last_ack_recv >= min_silence_ms);
}

void RawSocket::set_keepalive(std::chrono::seconds idle_time) const noexcept {
  const int on = 1;
  const int seconds = static_cast<int>(idle_time.count());
  setsockopt(descriptor(), SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on);
  setsockopt(descriptor(), IPPROTO_TCP, TCP_KEEPIDLE, &seconds, sizeof seconds);
}

std::string reachable_address(const std::string& host, std::uint16_t port, milliseconds limit) {
  const auto deadline = Clock::now() + limit;
  const Resolved dns_result = resolve_cached(host, limit);
  try {
    return first_reachable_address(dns_result, port, deadline);
  } catch (const Failure&) {
    // The cached addresses failed, so wait for a fresh DNS response below. A background thread does
    // not wait, because it will retry soon.
    if (dns_result.is_fresh || Scheduler::is_background()) throw;
  }
  const auto retry_deadline = Clock::now() + limit;
  return first_reachable_address(resolve(host, limit), port, retry_deadline);
}

}  // namespace memcachedlock::detail
