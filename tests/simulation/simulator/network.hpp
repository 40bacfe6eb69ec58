// The simulated network: TCP, UDP and pipes. Buffers have no limit.
#pragma once

#include <cstdint>
#include <deque>
#include <memory>
#include <span>
#include <string>
#include <vector>

#include "simulator/network_faults.hpp"

namespace sim {

/// An IPv4 address and a port, in the host's byte order. All hosts share the addresses 127.x.x.x.
struct Endpoint {
  std::uint32_t ip = 0;
  std::uint16_t port = 0;
  friend auto operator<=>(const Endpoint&, const Endpoint&) = default;
};
/// Returns the address from which a host sends.
[[nodiscard]] std::uint32_t ip_of(const Host& host);
/// Returns a port that is used nowhere else in this run.
[[nodiscard]] std::uint16_t unused_port();

struct NameEntry {
  std::vector<std::string> addresses;
  Time delay{};
};
[[nodiscard]] NameEntry look_up(const std::string& name);

/// What a descriptor refers to. No function blocks: each returns a count or a negative errno, and a
/// change of events() wakes the threads that wait for the object's address.
class File {
 public:
  virtual ~File() = default;
  /// The bits of poll().
  [[nodiscard]] virtual int events() const = 0;
  virtual long read(std::span<char> buffer) = 0;
  virtual long write(std::string_view bytes) = 0;
  virtual void close() {}

  bool is_blocking = false;
};

class Pipe final : public File {
 public:
  [[nodiscard]] int events() const override;
  long read(std::span<char> buffer) override;
  long write(std::string_view bytes) override;

 private:
  std::string bytes_;
};

class Socket : public File {
 public:
  explicit Socket(Host& host) : host_(host), local_{ip_of(host), 0} {}
  virtual int bind(Endpoint local) = 0;
  virtual int connect(Endpoint remote) = 0;
  [[nodiscard]] Endpoint local() const { return local_; }

 protected:
  Host& host_;
  Endpoint local_;
};

class UdpSocket final : public Socket, public std::enable_shared_from_this<UdpSocket> {
 public:
  using Socket::Socket;
  [[nodiscard]] int events() const override;
  long read(std::span<char> buffer) override;
  long write(std::string_view bytes) override;
  int bind(Endpoint local) override;
  /// The library connects only to learn its own address.
  int connect(Endpoint /*remote*/) override { return 0; }
  void send_to(Endpoint remote, std::string_view bytes);

 private:
  std::deque<std::string> received_;
};

/// One end of a connection, or a socket that listens.
class TcpSocket final : public Socket, public std::enable_shared_from_this<TcpSocket> {
 public:
  using Socket::Socket;
  [[nodiscard]] int events() const override;
  long read(std::span<char> buffer) override;
  /// Like read(), but leaves the bytes in the socket.
  long peek(std::span<char> buffer);
  long write(std::string_view bytes) override;
  void close() override;
  /// Also begins to listen, because no client binds.
  int bind(Endpoint local) override;
  int connect(Endpoint remote) override;
  /// Returns the next connection, or null.
  std::shared_ptr<TcpSocket> accept();
  int shutdown(int how);
  /// Lets close() send a reset.
  void abort_at_close() { aborts_ = true; }
  int take_error() { return std::exchange(error_, 0); }
  [[nodiscard]] Endpoint remote() const { return remote_; }
  /// Returns the host at the other end, or null.
  [[nodiscard]] const Host* remote_host() const;

 private:
  enum class State { fresh, listening, connecting, connected, broken, closed };
  enum class Kind { open, accepted, data, end, reset };
  struct Segment {
    Kind kind;
    std::string bytes = {};
    Time due = {};
  };

  void send(Kind kind, std::string_view bytes = {});
  void await_first_segment();
  void deliver_first_segment();
  void open_remote_end();
  void receive(const Segment& segment);

  State state_ = State::fresh;
  int number_ = 0;  // of the connection, for the trace
  Endpoint remote_;
  std::shared_ptr<TcpSocket> peer_;  // the cycle ends with the run
  std::deque<Segment> in_flight_;
  Time back_off_{};
  std::string received_;
  bool has_sent_end_ = false;
  bool has_received_end_ = false;
  bool aborts_ = false;
  int error_ = 0;
  std::deque<std::shared_ptr<TcpSocket>> backlog_;
};

}  // namespace sim
