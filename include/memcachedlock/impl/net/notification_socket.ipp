#include "notification_socket.hpp"

#include <arpa/inet.h>
#include <fcntl.h>
#include <fmt/format.h>
#include <fmt/ranges.h>
#include <netdb.h>
#include <netinet/in.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <bit>
#include <cassert>
#include <cerrno>
#include <cstring>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <utility>

#include "../base/text.hpp"
#include "../platform/process.hpp"
#include "../platform/thread_guards.hpp"
#include "../wire/notification.hpp"

namespace memcachedlock::detail {

/// The pending grants of this process, by acquisition id.
struct PendingGrant::Registry {
  Mutex mutex;
  std::map<std::string, PendingGrant*, std::less<>> by_acquisition_id MCL_GUARDED_BY(mutex);

  static Registry& instance() {
    static constinit PerProcessForever<Registry> all;
    return all.get();
  }
};

PendingGrant::PendingGrant(std::string acquisition_id, std::function<void()> wake, bool wants_hint)
    : acquisition_id_(std::move(acquisition_id)), wake_(std::move(wake)), wants_hint_(wants_hint) {
  Registry& all = Registry::instance();
  const MutexLock lock(all.mutex);
  all.by_acquisition_id[acquisition_id_] = this;
}

PendingGrant::~PendingGrant() {
  Registry& all = Registry::instance();
  const MutexLock lock(all.mutex);
  const auto found = all.by_acquisition_id.find(acquisition_id_);
  if (found != all.by_acquisition_id.end() && found->second == this)
    all.by_acquisition_id.erase(found);
}

bool PendingGrant::is_notified() const {
  const MutexLock lock(mutex_);
  return grant_ || is_hinted_;
}

std::optional<GrantNotice> PendingGrant::take() {
  const MutexLock lock(mutex_);
  return std::exchange(grant_, std::nullopt);
}

bool PendingGrant::deliver(std::string_view acquisition_id, GrantNotice grant) {
  Registry& all = Registry::instance();
  const MutexLock lock(all.mutex);
  const auto found = all.by_acquisition_id.find(acquisition_id);
  if (found == all.by_acquisition_id.end()) return false;
  PendingGrant& pending_grant = *found->second;
  {
    const MutexLock pending_grant_lock(pending_grant.mutex_);
    pending_grant.grant_ = std::move(grant);
  }
  pending_grant.wake_();
  return true;
}

void PendingGrant::deliver_hint(std::string_view acquisition_id) {
  Registry& all = Registry::instance();
  const MutexLock lock(all.mutex);
  const auto waiter = all.by_acquisition_id.find(acquisition_id);
  if (waiter == all.by_acquisition_id.end() || !waiter->second->wants_hint_) return;
  waiter->second->is_hinted_ = true;
  waiter->second->wake_();
}

namespace {

/// An IPv4 or IPv6 address with a port.
struct SocketAddress {
  sockaddr_storage storage{};
  socklen_t size = 0;

  [[nodiscard]] const sockaddr* get() const { return reinterpret_cast<const sockaddr*>(&storage); }
  [[nodiscard]] sockaddr* get() { return reinterpret_cast<sockaddr*>(&storage); }
  [[nodiscard]] int family() const { return storage.ss_family; }

  [[nodiscard]] bool is_loopback() const;

  static SocketAddress of(const in_addr& host, in_port_t port) {
    return copy(sockaddr_in{AF_INET, port, host, /*sin_zero=*/{}});
  }
  static SocketAddress of(const in6_addr& host, in_port_t port) {
    return copy(sockaddr_in6{AF_INET6, port, /*sin6_flowinfo=*/0, host, /*sin6_scope_id=*/0});
  }

 private:
  template <class Address>
  static SocketAddress copy(const Address& address) {
    SocketAddress endpoint;
    std::memcpy(&endpoint.storage, &address, sizeof address);
    endpoint.size = sizeof address;
    return endpoint;
  }
};

template <class Address>
Address to_sockaddr(const SocketAddress& endpoint) {
  Address address;
  std::memcpy(&address, &endpoint.storage, sizeof address);
  return address;
}

bool SocketAddress::is_loopback() const {
  constexpr std::uint32_t loopback_first_octet = 127;
  if (family() == AF_INET)
    return ntohl(to_sockaddr<sockaddr_in>(*this).sin_addr.s_addr) >> 24U == loopback_first_octet;
  const in6_addr host = to_sockaddr<sockaddr_in6>(*this).sin6_addr;
  return IN6_IS_ADDR_LOOPBACK(&host);
}

/// Formats an address as it is stored in memcached: the IP address in hex, a dot, and the port. For
/// example, 127.0.0.1:5000 becomes `7f000001.5000`.
std::string encode(const SocketAddress& endpoint) {
  const auto format_host_and_port = [](const auto& host, in_port_t port) {
    const auto bytes = std::bit_cast<std::array<unsigned char, sizeof host>>(host);
    return fmt::format("{:02x}.{}", fmt::join(bytes, ""), ntohs(port));
  };
  if (endpoint.family() == AF_INET) {
    const auto address = to_sockaddr<sockaddr_in>(endpoint);
    return format_host_and_port(address.sin_addr, address.sin_port);
  }
  const auto address = to_sockaddr<sockaddr_in6>(endpoint);
  return format_host_and_port(address.sin6_addr, address.sin6_port);
}

std::optional<SocketAddress> decode(std::string_view text) {
  const auto dot = text.find('.');
  if (dot == std::string_view::npos) return std::nullopt;
  const std::string_view hex = text.substr(0, dot);
  const auto port = parse_number<std::uint16_t>(text.substr(dot + 1));
  if (!port || *port == 0) return std::nullopt;
  std::array<unsigned char, 16> bytes{};
  if (hex.size() != 8 && hex.size() != 32) return std::nullopt;
  for (std::size_t index = 0; index < hex.size() / 2; ++index) {
    const auto byte = parse_number<unsigned char, 16>(hex.substr(2 * index, 2));
    if (!byte) return std::nullopt;
    bytes.at(index) = *byte;
  }
  if (hex.size() == 8) {
    in_addr host{};
    std::memcpy(&host, bytes.data(), sizeof host);
    return SocketAddress::of(host, htons(*port));
  }
  return SocketAddress::of(std::bit_cast<in6_addr>(bytes), htons(*port));
}

std::string encoded_host_of(std::string_view address) {
  return std::string(address.substr(0, address.find('.')));
}

int make_udp_socket(int family) {
  return socket(family, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
}

/// Returns the local address through which this host reaches `peer`, with port 0 so that bind()
/// picks a free port. Connecting a UDP socket selects the route without sending a packet.
std::optional<SocketAddress> local_address(const std::string& peer) {
  if (peer.starts_with('/')) return SocketAddress::of(in_addr{htonl(INADDR_LOOPBACK)}, 0);
  addrinfo hints{};
  hints.ai_socktype = SOCK_DGRAM;
  hints.ai_flags = AI_NUMERICHOST | AI_NUMERICSERV;
  addrinfo* results = nullptr;
  // The port is arbitrary (9 is the discard service), because nothing is sent to it.
  if (getaddrinfo(peer.c_str(), "9", &hints, &results) != 0) return std::nullopt;
  const std::unique_ptr<addrinfo, decltype(&freeaddrinfo)> results_owner(results, &freeaddrinfo);
  const int route_probe_socket = make_udp_socket(results->ai_family);
  if (route_probe_socket < 0) return std::nullopt;
  SocketAddress endpoint;
  endpoint.size = sizeof endpoint.storage;
  const bool has_local_address =
      connect(route_probe_socket, results->ai_addr, results->ai_addrlen) == 0 &&
      getsockname(route_probe_socket, endpoint.get(), &endpoint.size) == 0;
  close(route_probe_socket);
  if (!has_local_address) return std::nullopt;
  if (endpoint.family() == AF_INET)
    return SocketAddress::of(to_sockaddr<sockaddr_in>(endpoint).sin_addr, 0);
  const auto address = to_sockaddr<sockaddr_in6>(endpoint);
  // A link-local IPv6 address is useless to other hosts, because its scope id is an interface
  // number that is valid only on this host.
  if (endpoint.family() != AF_INET6 || address.sin6_scope_id != 0) return std::nullopt;
  return SocketAddress::of(address.sin6_addr, 0);
}

}  // namespace

/// The receiving socket, and a self-pipe that interrupts a poll() on it.
struct NotificationSocket::Channel {
  /// Leaves `address` empty if any system call fails.
  explicit Channel(SocketAddress endpoint) : socket(make_udp_socket(endpoint.family())) {
    if (socket < 0 || pipe2(wake_pipe, O_CLOEXEC | O_NONBLOCK) != 0) return;
    if (bind(socket, endpoint.get(), endpoint.size) != 0 ||
        getsockname(socket, endpoint.get(), &endpoint.size) != 0)
      return;
    address = encode(endpoint);
    is_loopback = endpoint.is_loopback();
  }
  ~Channel() {
    for (const int descriptor : {socket, wake_pipe[0], wake_pipe[1]}) {
      if (descriptor >= 0 && !was_closed_by_application) close(descriptor);
    }
  }
  Channel(const Channel&) = delete;
  Channel& operator=(const Channel&) = delete;
  void interrupt() const noexcept {
    const char byte = 0;
    // Ignore a failed write, because a full pipe already wakes the reader.
    [[maybe_unused]] const ssize_t written = write(wake_pipe[1], &byte, 1);
  }

  int socket;
  int wake_pipe[2] = {-1, -1};  // The read end and the write end of the pipe.
  std::string address;          // Empty if the channel could not be opened.
  bool is_loopback = false;     // Whether the socket is bound to a loopback address.
  // Set if the application has closed these descriptors. Their numbers may have been reused, so the
  // destructor must not close them.
  std::atomic<bool> was_closed_by_application{false};
};

NotificationSocket::~NotificationSocket() {
  const NoCancellation no_cancellation;
  channel_.reset();
  for (const int descriptor : {ipv4_send_socket_, ipv6_send_socket_}) {
    if (descriptor >= 0) close(descriptor);
  }
}

std::shared_ptr<NotificationSocket::Channel> NotificationSocket::channel() const {
  const MutexLock lock(channel_mutex_);
  return channel_;
}

std::string NotificationSocket::address(const std::string& peer) {
  if (is_disabled_) return "-";
  const MutexLock lock(channel_mutex_);
  const auto now = Clock::now();
  if ((!channel_ || unreliability_score_.load() >= unreliability_threshold) &&
      now >= next_open_attempt_) {
    next_open_attempt_ = now + reopen_interval;
    open_or_rebind_channel(peer);
  }
  return channel_ ? channel_->address : "-";
}

std::string NotificationSocket::address_if_open() const {
  const MutexLock lock(channel_mutex_);
  return channel_ ? channel_->address : "-";
}

/// Opens the receiving socket, or replaces it if this host's address has changed.
void NotificationSocket::open_or_rebind_channel(const std::string& peer) {
  const auto endpoint = local_address(peer);
  if (!endpoint) return;
  const std::string host = encoded_host_of(encode(*endpoint));
  if (channel_ && encoded_host_of(channel_->address) == host) return;
  auto new_channel = std::make_shared<Channel>(*endpoint);
  if (new_channel->address.empty()) return;
  unreliability_score_.store(0);
  has_channel_.store(true);
  if (const auto old_channel = std::exchange(channel_, std::move(new_channel)))
    old_channel->interrupt();
}

/// Closes the receiving socket after an error. Otherwise every poll() on it would return
/// immediately, and waiters would spin.
void NotificationSocket::close_channel(const std::shared_ptr<Channel>& failed_channel) {
  const MutexLock lock(channel_mutex_);
  if (channel_ != failed_channel) return;
  channel_.reset();
  has_channel_.store(false);
  next_open_attempt_ = Clock::now() + reopen_interval;
}

int NotificationSocket::sending_socket(int family) {
  const MutexLock lock(mutex_);
  int& descriptor = family == AF_INET ? ipv4_send_socket_ : ipv6_send_socket_;
  if (descriptor < 0) descriptor = make_udp_socket(family);
  return descriptor;
}

void NotificationSocket::notify_waiter(const Entry& waiter, const GrantNotice& grant,
                                       bool notify_remote) {
  if (belongs_to_this_process(waiter.acquisition_id)) {
    (void)PendingGrant::deliver(waiter.acquisition_id, grant);
  } else if (notify_remote && !is_disabled_) {
    send(waiter, grant);
  }
}

void NotificationSocket::hint_waiter(const Entry& waiter, bool notify_remote) {
  if (belongs_to_this_process(waiter.acquisition_id)) {
    PendingGrant::deliver_hint(waiter.acquisition_id);
  } else if (notify_remote) {
    send(waiter.notify_address, ReleaseHintMessage::encode(waiter.acquisition_id));
  }
}

void NotificationSocket::notify_holder_of_waiter(const Entry& holder) {
  if (belongs_to_this_process(holder.acquisition_id)) {
    holders_with_waiters_.add(holder.acquisition_id);
  } else if (!is_disabled_) {
    send(holder.notify_address, WaiterArrivedMessage::encode(holder.acquisition_id));
  }
}

void NotificationSocket::introduce(const Entry& waiter, const Entry& predecessor) {
  const EntrySecrets secrets(predecessor.acquisition_id);
  send(predecessor.notify_address,
       IntroductionMessage{secrets.name, waiter.notify_address}.encode());
}

bool NotificationSocket::announce_departure(std::string_view holder_id,
                                            std::optional<std::uint64_t> finished_in_epoch) {
  const EntrySecrets secrets(holder_id);
  std::string address;
  {
    const MutexLock lock(mutex_);
    std::erase_if(introductions_, [&](const IntroductionMessage& message) {
      if (message.name == secrets.name) address = message.notify_address;
      return message.name == secrets.name;
    });
  }
  if (!address.empty()) send(address, DepartureMessage{secrets.proof, finished_in_epoch}.encode());
  return !address.empty();
}

void NotificationSocket::deliver_neighbor_message(std::string_view text) {
  if (auto introduction = IntroductionMessage::decode(text)) {
    const MutexLock lock(mutex_);
    if (introductions_.size() == max_remembered_messages)
      introductions_.erase(introductions_.begin());
    introductions_.push_back(*std::move(introduction));
  } else if (const auto departure = DepartureMessage::decode(text)) {
    PendingGrant::deliver_hint(departure->proof);
    if (const auto epoch = departure->finished_in_epoch)
      (void)PendingGrant::deliver(departure->proof, {.record = {}, .predecessor_epoch = epoch});
  }
}

void NotificationSocket::RecentIds::add(std::string_view id) {
  const MutexLock lock(mutex_);
  if (ids_.size() == max_remembered_messages) ids_.erase(ids_.begin());
  ids_.emplace_back(id);
}

bool NotificationSocket::RecentIds::take(std::string_view id) {
  const MutexLock lock(mutex_);
  return std::erase(ids_, id) != 0;
}

void NotificationSocket::send(const Entry& waiter, const GrantNotice& grant) {
  send(waiter.notify_address, GrantMessage::encode(waiter.acquisition_id, grant));
}

void NotificationSocket::send(std::string_view notify_address, const std::string& message) {
  const auto endpoint = decode(notify_address);
  if (!endpoint) return;
  // A process that advertises a loopback address runs on the memcached server's host. A datagram to
  // that address reaches it only if we run on that host too, which we know only if our own socket
  // is bound to loopback.
  if (endpoint->is_loopback()) {
    const auto current_channel = channel();
    if (!current_channel || !current_channel->is_loopback) return;
  }
  const int send_socket = sending_socket(endpoint->family());
  if (message.size() > GrantMessage::max_size || send_socket < 0) return;
  (void)sendto(send_socket, message.data(), message.size(), MSG_DONTWAIT | MSG_NOSIGNAL,
               endpoint->get(), endpoint->size);
}

void NotificationSocket::note_missed_notification() {
  if (unreliability_score_.load() < max_unreliability_score) unreliability_score_.fetch_add(2);
}

void NotificationSocket::note_notification_received() {
  if (unreliability_score_.load() > 0) unreliability_score_.fetch_sub(1);
}

bool NotificationSocket::add_reader(Reader& reader) {
  const MutexLock lock(mutex_);
  readers_.push_back(&reader);
  return readers_.size() == 1;
}

void NotificationSocket::remove_reader(Reader& reader) {
  const MutexLock lock(mutex_);
  assert(!readers_.empty());
  const bool was_reading = readers_.front() == &reader;
  readers_.remove(&reader);
  if (was_reading && !readers_.empty()) readers_.front()->take_over();
}

void NotificationSocket::receive(Clock::time_point until) {
  const auto current_channel = channel();
  if (!current_channel) return;
  std::array<pollfd, 2> poll_entries{pollfd{current_channel->socket, POLLIN, 0},
                                     pollfd{current_channel->wake_pipe[0], POLLIN, 0}};
  const auto remaining = std::max<Clock::duration>(until - Clock::now(), Clock::duration(0));
  const auto seconds = std::chrono::floor<std::chrono::seconds>(remaining);
  const timespec limit{static_cast<std::time_t>(seconds.count()),
                       static_cast<long>((remaining - seconds).count())};
  const int ready_count = ppoll(poll_entries.data(), poll_entries.size(), &limit, nullptr);
  if (ready_count < 0 && errno != EINTR) {
    close_channel(current_channel);
    return;
  }
  if (ready_count <= 0) return;
  constexpr short error_events = POLLERR | POLLHUP | POLLNVAL;
  const auto events = static_cast<short>(poll_entries[0].revents | poll_entries[1].revents);
  if ((poll_entries[1].revents & POLLIN) != 0) {
    std::array<char, 64> bytes;  // NOLINT(*-member-init)
    // Read only once. The application may have closed the pipe and reused its number for a blocking
    // descriptor, on which a second read would hang.
    [[maybe_unused]] const ssize_t count =
        read(current_channel->wake_pipe[0], bytes.data(), bytes.size());
  }
  if ((poll_entries[0].revents & POLLIN) != 0)
    read_and_deliver(current_channel->socket, ReadUntil::first_grant);
  if ((events & (POLLNVAL | POLLHUP)) != 0) current_channel->was_closed_by_application.store(true);
  if ((events & error_events) != 0) close_channel(current_channel);
}

/// Reads and delivers at most 64 datagrams, so that a flood of them does not keep this thread from
/// polling memcached for its own lock.
void NotificationSocket::read_and_deliver(int socket, ReadUntil until) {
  constexpr int max_datagrams = 64;
  for (int count = 0; count < max_datagrams; ++count) {
    std::array<char, GrantMessage::max_size + 1> bytes;  // NOLINT(*-member-init)
    const ssize_t size = recv(socket, bytes.data(), bytes.size(), MSG_DONTWAIT);
    if (size < 0) break;
    const std::string_view text(bytes.data(), static_cast<std::size_t>(size));
    deliver_neighbor_message(text);
    if (const auto holder_id = WaiterArrivedMessage::decode(text, process_random_id()))
      holders_with_waiters_.add(*holder_id);
    if (const auto waiter_id = ReleaseHintMessage::decode(text, process_random_id()))
      PendingGrant::deliver_hint(*waiter_id);
    auto message = GrantMessage::decode(text, process_random_id());
    if (!message) continue;
    if (PendingGrant::deliver(message->acquisition_id, std::move(message->grant))) {
      if (until == ReadUntil::first_grant) return;
      continue;
    }
    // The waiter no longer exists, but the late message still shows that notifications get through.
    note_notification_received();
    if (!hinted_waiters_.take(message->acquisition_id)) late_notification_count_.fetch_add(1);
  }
}

void NotificationSocket::receive_now() {
  if (const auto current_channel = channel())
    read_and_deliver(current_channel->socket, ReadUntil::empty);
}

void NotificationSocket::interrupt() noexcept {
  if (const auto current_channel = channel()) current_channel->interrupt();
}

}  // namespace memcachedlock::detail
