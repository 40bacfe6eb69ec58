// Adds TLS to one libmemcached connection. libmemcached talks plaintext to a loopback port of this
// process, and the relay forwards the traffic to the server over TLS.
#pragma once

#include <atomic>
#include <chrono>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <thread>

#include "../base/failure.hpp"
#include "../platform/mutex.hpp"
#include "descriptor.hpp"
#include "socket.hpp"

namespace memcachedlock::detail {

/// Forwards bytes in both directions without parsing memcached's protocols. A relay thread does the
/// forwarding while libmemcached blocks, and exits after it has been idle for 10 s or more.
///
/// Not thread-safe.
class TlsRelay {
 public:
  /// Connects to the server. `own_port` must return the source port of libmemcached's connection to
  /// the relay, and may be called from any thread. The relay rejects all other peers. Throws
  /// Failure.
  TlsRelay(const ServerAddress& address, const TlsOptions& tls, const ClientOptions& options,
           std::function<std::uint16_t()> own_port);
  ~TlsRelay();
  TlsRelay(const TlsRelay&) = delete;
  TlsRelay& operator=(const TlsRelay&) = delete;

  /// The port at 127.0.0.1 to which libmemcached must connect.
  [[nodiscard]] std::uint16_t port() const noexcept { return port_; }
  /// Ensures that the relay thread is running. Call it before each request. Throws Failure if the
  /// relay has stopped or the thread cannot be created.
  void begin();
  /// Returns the failure that stopped the relay. Returns null if the relay is still running or the
  /// server simply closed the connection.
  [[nodiscard]] const Failure* failure() const noexcept {
    return has_ended_.load() && failure_ ? &*failure_ : nullptr;
  }

  /// Whether the relay has accepted libmemcached's connection.
  [[nodiscard]] bool has_accepted() const noexcept { return has_accepted_.load(); }

  enum class Until { sent, responded };
  /// The maximum payload of a TLS record, in bytes. forward_request() accepts requests of up to
  /// twice this size, which still fit into the socket buffers.
  static constexpr std::size_t record_size = 16'384;
  /// Sends what libmemcached has written and the thread has not read yet. Throws Failure.
  void flush(std::chrono::milliseconds limit);
  /// Forwards a request on the calling thread. Calls `write`, in which libmemcached must send the
  /// request without waiting for a response. Then forwards the request and, for Until::responded,
  /// the start of the response. This saves two wakeups of the relay thread and ensures that the
  /// request is sent even if the process exits immediately. Must not be used for a connection's
  /// first request. Throws Failure after `limit`.
  void forward_request(const std::function<void()>& write, Until until,
                       std::chrono::milliseconds limit);

 private:
  void run() noexcept;
  void accept_one() MCL_REQUIRES(mutex_);
  /// These two functions return whether they forwarded any bytes.
  bool forward_request_bytes(Clock::time_point deadline) MCL_REQUIRES(mutex_);
  bool forward_response(Clock::time_point deadline) MCL_REQUIRES(mutex_);
  /// Stops the relay and shuts down the local socket, so that libmemcached sees a closed
  /// connection.
  void end() noexcept MCL_REQUIRES(mutex_);
  /// Sets the epoll `events` on the local and server connections that wake the relay thread.
  void listen_for(std::uint32_t events, int operation) noexcept MCL_REQUIRES(mutex_);

  const std::chrono::milliseconds limit_;
  const std::function<std::uint16_t()> own_port_;
  Mutex mutex_;
  RawSocket server_;  // Guarded by mutex_, except for its descriptor().
  const Descriptor listener_;
  const Descriptor epoll_;
  // Reserves a descriptor for accept(). If accept() failed for lack of one, libmemcached would
  // block for its full timeout.
  Descriptor reserved_descriptor_ MCL_GUARDED_BY(mutex_) = Descriptor::placeholder();
  Descriptor local_ MCL_GUARDED_BY(mutex_);
  std::string bytes_ MCL_GUARDED_BY(mutex_);
  std::uint16_t port_ = 0;
  std::optional<Failure> failure_;  // Immutable once has_ended_ is set.
  std::atomic<bool> has_accepted_{false};
  std::atomic<bool> has_ended_{false};
  bool is_running_ MCL_GUARDED_BY(mutex_) = false;
  Clock::time_point needed_until_ MCL_GUARDED_BY(mutex_){};
  std::thread thread_;
};

}  // namespace memcachedlock::detail
