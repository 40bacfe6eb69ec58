// The items, clock and statistics of a model of memcached 1.6, independent of the network and of
// real time. The simulator and testing::Server both use it, and tests/simulation/model_test.cpp
// compares it with a real server.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>

namespace memcachedlock::model {

struct Item {
  std::string value;
  std::uint32_t flags = 0;
  std::int64_t expiry = 0;  ///< Unix time on the server's clock, or 0 for no expiry.
  std::uint64_t cas = 0;
};

struct StartupConfig {
  int pid = 1;
  std::int64_t time = 0;  ///< Seconds since 1970.
  std::uint64_t last_cas = 0;
  std::int64_t initial_uptime = 0;     ///< Initial uptime, in seconds.
  bool allows_evictions = false;       ///< Whether `stats settings` reports a server without -M.
  bool reports_flush_enabled = false;  ///< Whether it reports a server without -F.
};

enum class StorageVerb { set, add, replace, append, cas };
enum class StoreResult { stored, not_stored, exists, not_found };

/// A storage command. As in memcached's protocols, `expiry` is a TTL in seconds if it is at most 30
/// days, and otherwise a Unix time.
struct Write {
  StorageVerb verb = StorageVerb::set;
  std::string key;
  std::string value = {};
  std::uint32_t flags = 0;
  std::int64_t expiry = 0;
  std::uint64_t cas = 0;
};

class Store {
 public:
  static constexpr std::string_view version = "1.6.18";

  explicit Store(StartupConfig startup);
  /// Sets the clock, in whole seconds since startup. The clock does not advance between calls.
  void set_clock(std::int64_t seconds) { time_ = startup_.time + seconds; }

  StoreResult write(Write request);
  [[nodiscard]] const Item* get(const std::string& key);
  /// Like get(), but does not update the statistics.
  [[nodiscard]] Item* peek(const std::string& key);
  bool remove(const std::string& key);
  void flush();

  void count(const std::string& counter) { ++counters_.at(counter); }
  void reset_statistics();
  void hide_settings() { shows_settings_ = false; }
  /// Makes all later writes fail, as at a full server with -M.
  void fill_memory() { is_full_ = true; }
  /// Returns the response to `stats GROUP`. An empty result means that the command is rejected.
  [[nodiscard]] std::map<std::string, std::string> statistics(
      std::string_view stats_group = {}) const;
  [[nodiscard]] std::uint64_t last_cas() const { return last_cas_; }

 private:
  [[nodiscard]] std::int64_t uptime() const;

  const StartupConfig startup_;
  std::int64_t time_;
  std::uint64_t last_cas_;
  // The `oldest` field of `stats settings`, which is the time of the last flush minus 1 s, or 0 if
  // there has been no flush. memcached measures it on a clock that shows the uptime plus 60 s.
  std::int64_t oldest_setting_ = 0;
  bool shows_settings_ = true;
  bool is_full_ = false;
  std::map<std::string, Item> items_;
  std::map<std::string, std::uint64_t> counters_;
};

}  // namespace memcachedlock::model
