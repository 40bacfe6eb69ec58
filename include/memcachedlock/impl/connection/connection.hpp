// One connection to one memcached, with the commands that a lock needs. Only this class relies on
// libmemcached's internals. Routing uses its public hash function.
#pragma once

#include <array>
#include <atomic>
#include <chrono>
#include <cstdint>
#include <ctime>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "../base/failure.hpp"
#include "../net/tls_relay.hpp"
#include "../platform/clock.hpp"
#include "../wire/server_metadata.hpp"
#include "memcachedlock/client_options.hpp"
#include "memcachedlock/servers.hpp"
#include "server_clock.hpp"
#include "snapshot.hpp"

struct memcached_st;

namespace memcachedlock::detail {

/// The answer to `stats`, by name.
using Statistics = std::map<std::string, std::string, std::less<>>;

/// The result of a compare-and-swap. `unknown`: it was sent twice, because the first got no answer,
/// and the first may have been done.
enum class CasResult { done, changed, absent, unknown };

/// Used by one thread at a time.
class Connection {
 public:
  /// Makes no request. Both arguments must outlive the connection.
  Connection(const ServerAddress& server, const ClientOptions& options);

  /// Returns whether libmemcached was built with SASL.
  [[nodiscard]] static bool supports_sasl() noexcept;
  /// Must be called before the first request if the client has a login.
  void set_password(const std::string& password);
  /// Must be called before each request. `limit` is for each wait for the server. The first call
  /// also looks up the host name, shakes hands for TLS and, with SASL, logs in.
  /// ClientOptions::connect_timeout limits the look-up, and the connecting with the handshake.
  void begin(std::chrono::milliseconds limit);
  /// Whether the server has answered here. libmemcached connects only when it has something to
  /// send, so a connection that is not open may later lead to another start of the server.
  [[nodiscard]] bool is_open() const noexcept { return open_since_ != Clock::time_point::max(); }
  /// Whether `cas` is valid here: the server can't have restarted since the id was learned.
  [[nodiscard]] bool is_cas_valid(const Cas& cas) const noexcept;
  /// The server's numeric address, or the path of its socket; known after begin().
  [[nodiscard]] const std::string& peer() const noexcept { return peer_; }
  /// Returns libmemcached's TCP socket; -1 if that is not known.
  int descriptor();
  /// Makes the current request fail instead of waiting again. A response that has already arrived
  /// is still read. May be called by any thread.
  void abort_request() noexcept;

  Statistics statistics(const char* which);
  /// Returns the answer to `stats settings`. It is empty if the server refuses that command, as
  /// some managed services do.
  Statistics read_settings();
  /// Reads the server's clock, by `stats`.
  ClockReading read_clock();
  /// Returns the server's uptime at its last flush; 0 if there was none, or the server refuses to
  /// say. Without an answer, returns a time in the future.
  std::int64_t read_last_flush();
  [[nodiscard]] bool has_read_clock() const noexcept { return incarnation_ != 0; }
  /// ClockReading::incarnation() of the server; 0 if its clock was not read over this connection.
  [[nodiscard]] std::uint64_t incarnation() const noexcept { return incarnation_; }

  /// How an item is written: always by commands without a reply. `remove` deletes by CAS id. Those
  /// with `or` send both commands, so that the second does the job if the first fails.
  enum class Command { read, append, add, append_or_add, cas, remove, remove_or_append };
  struct Write {
    std::string_view key;
    Command command = Command::read;
    std::string log_ops = {};  ///< for `append`; the item keeps its expiry
    std::string value = {};    ///< of the whole item, for `add` and `cas`
    std::time_t expiry = 0;
    Cas cas = {};
  };
  static constexpr std::size_t max_keys = 257;  ///< including the server's item
  /// The bytes that the binary protocol adds to each key.
  static constexpr std::size_t binary_header = 24;
  /// Returns memory for a request, which the next request uses again.
  [[nodiscard]] std::span<Write> writes(std::size_t count);
  /// Writes all, then reads their keys by one `gets`, in one round trip. Reads the server's item
  /// too, unless `metadata_key` is empty. The server runs the commands in this order, so a record
  /// that comes back names the holder. `found` is in the order of `all`, which has fewer different
  /// keys than `max_keys`.
  void write_and_read(std::span<const Write> all, std::string_view metadata_key,
                      std::span<Snapshot> found);
  Snapshot write_and_read(const Write& one, std::string_view metadata_key = {});
  CasResult compare_and_swap(std::string_view key, std::string_view value, std::time_t expiry,
                             const Cas& cas);
  /// Deletes the item if it still has this CAS id.
  CasResult compare_and_delete(std::string_view key, const Cas& cas);
  /// Writes without waiting for an answer, so the result stays unknown.
  void send_only(const Write& one);
  /// Deletes an item whatever its CAS id. Only for servers without compare-and-swap.
  void remove(std::string_view key);

 private:
  struct Free {
    void operator()(memcached_st* handle) const noexcept;
  };
  void set_limit(std::chrono::milliseconds limit);
  void find_server();
  /// Calls `write`, which sends up to `size` bytes of stores without waiting, and sees them through
  /// TLS.
  template <class F>
  void send(std::size_t size, TlsRelay::Until until, const F& write);
  /// Sends the writes, and then one `gets` if there are keys.
  void send_all(std::span<const Write> all, std::span<const std::string_view> keys);
  void send_by_tls(std::span<const Write> all, std::span<const std::string_view> keys);
  /// Sends one `gets` for at most `max_keys`.
  void send_gets(std::span<const std::string_view> keys);
  /// Reads its answer. Calls `store(name, value, cas)` for each item that was found. `store`
  /// returns whether the key was requested.
  template <class Store>
  void fetch(const Store& store);
  VersionedMetadata parse_metadata(std::string_view text, const Cas& cas);
  void write(const Write& one);
  [[noreturn]] void fail(int code);
  /// Throws if abort_request() was called. libmemcached checks its limit only when it waits, and it
  /// never waits while a server keeps sending. Call this before a round trip, and during a response
  /// only if it is longer than any valid one, because a valid response may have arrived in time
  /// while this thread was not running.
  void check_time() const;
  void record_response() noexcept;

  const ServerAddress& server_;
  const ClientOptions& options_;
  std::unique_ptr<memcached_st, Free> handle_;
  std::unique_ptr<TlsRelay> relay_;  // null without TLS; ends first, because it uses the handle
  const std::uint64_t number_;
  Clock::time_point sent_at_{};
  Clock::time_point open_since_ = Clock::time_point::max();  // when the first request was answered
  std::chrono::milliseconds limit_;
  std::atomic<bool> is_aborted_{false};
  bool has_server_ = false;
  std::string peer_;
  std::optional<int> descriptor_;
  bool log_in_;
  std::uint64_t incarnation_ = 0;
  std::vector<Write> writes_;
  std::array<std::string_view, max_keys> keys_;     // memory for those of one `gets`
  std::string metadata_text_;                       // the server's item as it was read last
  std::shared_ptr<const ServerMetadata> metadata_;  // parsed from `metadata_text_`
};

}  // namespace memcachedlock::detail
