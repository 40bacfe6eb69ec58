#include "simulator/network.hpp"

#include <poll.h>
#include <sys/socket.h>

#include <algorithm>
#include <cerrno>
#include <map>

#include "simulator/faults.hpp"
#include "simulator/random.hpp"
#include "simulator/scheduler.hpp"
#include "simulator/trace.hpp"

namespace sim {

namespace {

struct Partition {
  const Host* from;
  const Host* to;
  Time until;
};
std::vector<Partition> partitions;
std::map<std::string, NameEntry> names;
std::map<Endpoint, std::weak_ptr<UdpSocket>> udp_ports;
// A closed socket stays here, because it shows which host has the address.
std::map<Endpoint, std::shared_ptr<TcpSocket>> tcp_ports;
std::map<std::pair<int, Endpoint>, std::size_t> open_connections;  // by client host and server

bool is_cut_off(const Host& from, const Host& to) {
  std::erase_if(partitions, [](const Partition& one) { return one.until <= now(); });
  return to.is_off || std::any_of(partitions.begin(), partitions.end(), [&](const Partition& one) {
           return (one.from == anyone || one.from == &from) && (one.to == anyone || one.to == &to);
         });
}

/// When a packet that is sent now arrives.
Time arrival() {
  const Time jitter(below(static_cast<std::uint64_t>(faults.latency.count())));
  const Time usual = now() + faults.latency + jitter;
  if (!chance(faults.delay)) return usual;
  count("fault: late packet");
  return usual + between(faults.shortest, faults.longest);
}

long move_front(std::string& from, std::span<char> buffer) {
  const std::size_t size = from.copy(buffer.data(), buffer.size());
  from.erase(0, size);
  return static_cast<long>(size);
}

}  // namespace

void drop_packets(const Host* from, const Host* to, Time length) {
  const auto name = [](const Host* host) { return host != anyone ? host->name : "anyone"; };
  note("packets from {} to {} are dropped for {:.6f} s", name(from), name(to), in_seconds(length));
  partitions.push_back({from, to, length == never ? never : now() + length});
}

void partition(const Host* one, const Host* other, Time length) {
  drop_packets(one, other, length);
  drop_packets(other, one, length);
}

void heal_network() {
  note("the network heals");
  partitions.clear();
}

void set_name(const std::string& name, std::vector<std::string> addresses, Time delay) {
  note("{} leads to {}", name, addresses.empty() ? "nothing" : addresses.front());
  names[name] = {std::move(addresses), delay};
}

NameEntry look_up(const std::string& name) {
  const auto found = names.find(name);
  if (found != names.end()) return found->second;
  return name == "localhost" ? NameEntry{{"127.0.0.1"}} : NameEntry{};
}

std::uint32_t ip_of(const Host& host) {
  return 0x7f'01'00'00 + static_cast<std::uint32_t>(host.number);
}

std::uint16_t unused_port() {
  static std::uint16_t last = 20'000;
  return ++last;
}

// Pipe

int Pipe::events() const { return POLLOUT | (bytes_.empty() ? 0 : POLLIN); }

long Pipe::read(std::span<char> buffer) {
  return bytes_.empty() ? -EAGAIN : move_front(bytes_, buffer);
}

long Pipe::write(std::string_view bytes) {
  bytes_ += bytes;
  wake_all(this);
  return std::ssize(bytes);
}

// UdpSocket

int UdpSocket::events() const { return POLLOUT | (received_.empty() ? 0 : POLLIN); }

long UdpSocket::read(std::span<char> buffer) {
  if (received_.empty()) return -EAGAIN;
  note("is notified: {}", received_.front());
  const long size = move_front(received_.front(), buffer);
  received_.pop_front();
  return size;
}

long UdpSocket::write(std::string_view /*bytes*/) { return -EDESTADDRREQ; }

int UdpSocket::bind(Endpoint local) {
  local_ = {local.ip, local.port != 0 ? local.port : unused_port()};
  udp_ports[local_] = weak_from_this();
  return 0;
}

void UdpSocket::send_to(Endpoint remote, std::string_view bytes) {
  const std::shared_ptr<UdpSocket> receiver = udp_ports[remote].lock();
  if (receiver == nullptr) return;
  const bool is_lost = chance(faults.udp_loss) || is_cut_off(host_, receiver->host_);
  note("notifies {}{}: {}", receiver->host_.name, is_lost ? " in vain" : "", bytes);
  if (is_lost) return count("fault: lost datagram");
  do {
    at(arrival(), [receiver, datagram = std::string(bytes)] {
      receiver->received_.push_back(datagram);
      wake_all(receiver.get());
    });
  } while (chance(faults.udp_double));
}

// TcpSocket

int TcpSocket::events() const {
  switch (state_) {
    case State::listening:
      return backlog_.empty() ? 0 : POLLIN;
    case State::connecting:
      return 0;
    case State::connected:
      return POLLOUT | (received_.empty() ? 0 : POLLIN) |
             (has_received_end_ ? POLLIN | POLLRDHUP : 0);
    default:
      return POLLIN | POLLOUT | POLLHUP | (error_ != 0 ? POLLERR : 0);
  }
}

long TcpSocket::read(std::span<char> buffer) {
  if (!received_.empty()) return move_front(received_, buffer);
  if (has_received_end_) return 0;
  if (error_ != 0) return -take_error();
  return state_ == State::connecting || state_ == State::connected ? -EAGAIN : 0;
}

long TcpSocket::peek(std::span<char> buffer) {
  if (received_.empty()) return read(buffer);
  return static_cast<long>(received_.copy(buffer.data(), buffer.size()));
}

long TcpSocket::write(std::string_view bytes) {
  if (state_ == State::connecting) return -EAGAIN;
  if (error_ != 0) return -take_error();
  if (state_ != State::connected || has_sent_end_) return -EPIPE;
  add_to_digest(std::hash<std::string_view>{}(bytes));
  if (report().is_tracing) note("c{}> {}", number_, printable(bytes));
  for (std::string_view rest = bytes; !rest.empty();) {
    const std::size_t size = chance(faults.split) ? 1 + below(rest.size()) : rest.size();
    send(Kind::data, rest.substr(0, size));
    rest.remove_prefix(size);
  }
  return std::ssize(bytes);
}

void TcpSocket::close() {
  for (const auto& waiting : std::exchange(backlog_, {})) {
    waiting->abort_at_close();
    waiting->close();
  }
  if (state_ == State::connecting || state_ == State::connected) {
    send(aborts_ || !received_.empty() ? Kind::reset : Kind::end);
  }
  if (state_ != State::closed && remote_ != Endpoint()) --open_connections[{host_.number, remote_}];
  state_ = State::closed;
  wake_all(this);
}

int TcpSocket::bind(Endpoint local) {
  std::shared_ptr<TcpSocket>& bound = tcp_ports[local];
  if (bound != nullptr && bound->state_ == State::listening) return -EADDRINUSE;
  bound = shared_from_this();
  local_ = local;
  state_ = State::listening;
  return 0;
}

int TcpSocket::connect(Endpoint remote) {
  static int connections = 0;
  number_ = ++connections;
  // unused_port() would shift the ports of later servers, and so the placement of their keys.
  local_.port = static_cast<std::uint16_t>(40'000 + number_ % 20'000);
  remote_ = remote;
  host_.most_connections =
      std::max(host_.most_connections, ++open_connections[{host_.number, remote}]);
  state_ = State::connecting;
  note("c{} connects to {}", number_, remote_host() != nullptr ? remote_host()->name : "nobody");
  send(Kind::open);
  return -EINPROGRESS;
}

std::shared_ptr<TcpSocket> TcpSocket::accept() {
  if (backlog_.empty()) return nullptr;
  auto connection = std::move(backlog_.front());
  backlog_.pop_front();
  return connection;
}

int TcpSocket::shutdown(int how) {
  if (state_ == State::listening) {
    close();
    return 0;
  }
  if (state_ != State::connected) return -ENOTCONN;
  if (how != SHUT_RD && !std::exchange(has_sent_end_, true)) send(Kind::end);
  if (how != SHUT_WR) has_received_end_ = true;
  wake_all(this);
  return 0;
}

void TcpSocket::send(Kind kind, std::string_view bytes) {
  if (host_.is_off) return;
  in_flight_.push_back({kind, std::string(bytes), arrival() + host_.lag});
  if (in_flight_.size() == 1) await_first_segment();
}

/// Only the first segment has a timer, so that none overtakes another.
void TcpSocket::await_first_segment() {
  at(in_flight_.front().due, [self = shared_from_this()] { self->deliver_first_segment(); });
}

const Host* TcpSocket::remote_host() const {
  if (peer_ != nullptr) return &peer_->host_;
  const auto bound = tcp_ports.find(remote_);
  return bound != tcp_ports.end() ? &bound->second->host_ : nullptr;
}

void TcpSocket::deliver_first_segment() {
  const Host* const to = remote_host();
  const bool is_syn = in_flight_.front().kind == Kind::open;
  if (to != nullptr && (is_cut_off(host_, *to) || (is_syn && to->drops_syns))) {
    // Nothing is sent again by a host without power, or for a connection that was given up.
    if (host_.is_off || (state_ == State::closed && peer_ == nullptr)) return in_flight_.clear();
    back_off_ = std::clamp<Time>(2 * back_off_, 200ms, 8s);
    in_flight_.front().due = now() + back_off_;
    return await_first_segment();
  }
  back_off_ = {};
  const Segment segment = std::move(in_flight_.front());
  in_flight_.pop_front();
  if (!in_flight_.empty()) await_first_segment();
  if (segment.kind == Kind::open) return open_remote_end();
  if (peer_ == nullptr) return;
  if (chance(faults.reset)) {
    count("fault: reset");
    // One end may learn of it later than the other, and still receive what is on its way.
    const bool is_seen_here = chance(0.5);
    if (is_seen_here) receive({Kind::reset});
    if (!is_seen_here || chance(0.5)) peer_->receive({Kind::reset});
  }
  peer_->receive(segment);
}

void TcpSocket::open_remote_end() {
  const auto bound = tcp_ports.find(remote_);
  if (bound == tcp_ports.end() || bound->second->state_ != State::listening) {
    return receive({Kind::reset});
  }
  TcpSocket& listener = *bound->second;
  peer_ = std::make_shared<TcpSocket>(listener.host_);
  peer_->peer_ = shared_from_this();
  peer_->number_ = number_;
  peer_->state_ = State::connected;
  peer_->send(Kind::accepted);
  listener.backlog_.push_back(peer_);
  wake_all(&listener);
}

void TcpSocket::receive(const Segment& segment) {
  if (state_ == State::broken || state_ == State::closed) {
    if (segment.kind == Kind::data) send(Kind::reset);
    return;
  }
  switch (segment.kind) {
    case Kind::open:
    case Kind::accepted:
      state_ = State::connected;
      break;
    case Kind::data:
      received_ += segment.bytes;
      break;
    case Kind::end:
      has_received_end_ = true;
      host_.last_disconnected_at = now();
      break;
    case Kind::reset:
      note("c{} is reset at {}", number_, host_.name);
      if (peer_ != nullptr) host_.last_disconnected_at = now();
      error_ = peer_ == nullptr ? ECONNREFUSED : has_received_end_ ? EPIPE : ECONNRESET;
      state_ = State::broken;
      break;
  }
  wake_all(this);
}

}  // namespace sim
