// Confirms that a server has neither evicted items nor been flushed (PROTOCOL.md, "Rules of
// evictions").
#pragma once

#include <atomic>
#include <cstdint>
#include <string>

#include "../platform/process.hpp"
#include "clock_reader.hpp"
#include "record_store.hpp"
#include "request_sender.hpp"
#include "single_flight.hpp"

namespace memcachedlock::detail {

/// Brings the ClockReader up to date, unless the server runs with -M -F and without extstore.
/// Thread-safe.
class EvictionCheck {
 public:
  /// Keeps references to its arguments.
  EvictionCheck(const std::string& name, const ClientOptions& options, RequestSender& sender,
                ClockReader& clock_reader, RecordStore& records, const RoundTripTimes& round_trips)
      : name_(name),
        options_(options),
        sender_(sender),
        clock_reader_(clock_reader),
        records_(records),
        round_trips_(round_trips) {}

  /// Returns false if this run of memcached can neither evict items nor be flushed. Always returns
  /// false in best-effort mode, where `incarnation` is 0. Sends no request.
  [[nodiscard]] bool may_drop_locks(std::uint64_t incarnation) const noexcept {
    return incarnation != 0 && incarnation != lossless_incarnation_.load();
  }
  /// Finds out whether this run of memcached can drop locks, unless that is known. Concurrent calls
  /// share a request. Throws Unavailable, ServerError.
  void learn_settings(std::uint64_t incarnation, const std::string& key);
  /// Makes sure that the client knows of all evictions and flushes before `time`. Shares a request
  /// that another thread has begun since then. Throws Unavailable, ServerError.
  void check_for_drops_before(Clock::time_point time, std::uint64_t incarnation,
                              const std::string& key);

 private:
  void read_settings(const std::string& key);

  const std::string& name_;
  const ClientOptions& options_;
  RequestSender& sender_;
  ClockReader& clock_reader_;
  RecordStore& records_;
  const RoundTripTimes& round_trips_;
  PerProcess<SingleFlight> single_flight_;
  // The last incarnation whose settings were read, and the last one that cannot drop locks.
  std::atomic<std::uint64_t> known_incarnation_{0};
  std::atomic<std::uint64_t> lossless_incarnation_{0};
  std::atomic<Clock::time_point> retry_settings_at_{Clock::time_point::max()};
};

}  // namespace memcachedlock::detail
