// TLS for one connection of libmemcached, which speaks plain text to a port of this process.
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

/// Passes bytes on in both directions, and knows nothing of memcached's protocols. A thread does
/// that while libmemcached waits. It ends after 10 s without a request.
///
/// Used by one thread at a time.
class TlsRelay {
 public:
  /// Connects to the server. `own_port` returns the port from which libmemcached has connected to
  /// the relay, and may be called by any thread. No other peer is served. Throws Failure.
  TlsRelay(const ServerAddress& address, const TlsOptions& tls, const ClientOptions& options,
           std::function<std::uint16_t()> own_port);
  ~TlsRelay();
  TlsRelay(const TlsRelay&) = delete;
  TlsRelay& operator=(const TlsRelay&) = delete;

  /// The port at 127.0.0.1 to which libmemcached must connect.
  [[nodiscard]] std::uint16_t port() const noexcept { return port_; }
  /// Must be called before each request. Throws Failure if no thread can be made.
  void begin();
  /// Returns why the relay has ended; null if it has not, or if the server has only closed.
  [[nodiscard]] const Failure* failure() const noexcept {
    return has_ended_.load() && failure_ ? &*failure_ : nullptr;
  }

  /// Whether libmemcached's connection has arrived.
  [[nodiscard]] bool has_accepted() const noexcept { return is_reached_.load(); }

  enum class Until { sent, responded };
  /// The bytes of a TLS record. forward_request() takes up to twice as many, which fit into the
  /// buffers of a socket.
  static constexpr std::size_t record_size = 16'384;
  /// Sends what libmemcached has written and the thread has not read yet. Throws Failure.
  void flush(std::chrono::milliseconds limit);
  /// Must not be used for the first request. Calls `write`, in which libmemcached sends a request
  /// without waiting. Passes that on in the calling thread, and then the beginning of the answer.
  /// This saves waking the relay's thread twice, and the request is sent even if the process ends
  /// right away. Throws Failure after `limit`.
  void forward_request(const std::function<void()>& write, Until until,
                       std::chrono::milliseconds limit);

 private:
  void run() noexcept;
  void accept_one() MCL_REQUIRES(mutex_);
  /// These two return whether there was anything to pass on.
  bool pass_request(Clock::time_point deadline) MCL_REQUIRES(mutex_);
  bool forward_response(Clock::time_point deadline) MCL_REQUIRES(mutex_);
  /// Lets libmemcached find its connection closed.
  void end() noexcept MCL_REQUIRES(mutex_);
  /// Says which `events` of epoll wake the thread for the two connections.
  void listen_for(std::uint32_t events, int operation) noexcept MCL_REQUIRES(mutex_);

  const std::chrono::milliseconds limit_;
  const std::function<std::uint16_t()> own_port_;
  Mutex mutex_;
  RawSocket server_;  // the mutex guards all but its descriptor
  const Descriptor listener_;
  const Descriptor epoll_;
  // If accept() lacked a descriptor, libmemcached would wait for its whole limit.
  Descriptor room_for_local_ MCL_GUARDED_BY(mutex_) = Descriptor::placeholder();
  Descriptor local_ MCL_GUARDED_BY(mutex_);
  std::string bytes_ MCL_GUARDED_BY(mutex_);
  std::uint16_t port_ = 0;
  std::optional<Failure> failure_;  // constant once `has_ended_`
  std::atomic<bool> is_reached_{false};
  std::atomic<bool> has_ended_{false};
  bool is_running_ MCL_GUARDED_BY(mutex_) = false;
  Clock::time_point needed_until_ MCL_GUARDED_BY(mutex_){};
  std::thread thread_;
};

}  // namespace memcachedlock::detail
