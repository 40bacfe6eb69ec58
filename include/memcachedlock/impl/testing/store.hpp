// The items, the clock and the counters of a model of memcached 1.6. It knows no network and no
// real time. The simulator and testing::Server run it, and tests/simulation/model_test.cpp compares
// it with a real server.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>

namespace memcachedlock::model {

struct Item {
  std::string value;
  std::uint32_t flags = 0;
  std::int64_t expiry = 0;  ///< By the server's clock. 0: never.
  std::uint64_t cas = 0;
};

struct StartupConfig {
  int pid = 1;
  std::int64_t time = 0;  ///< Seconds since 1970.
  std::uint64_t last_cas = 0;
  std::int64_t age = 0;  ///< For how many seconds it has run already.
};

enum class Verb { set, add, replace, append, cas };
enum class StoreResult { stored, not_stored, exists, not_found };

/// A request to store. `expiry` is as the protocols give it: a time, or a length of up to 30 days.
struct Write {
  Verb verb = Verb::set;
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
  /// Sets the clock, in whole seconds since the start. It stands still between two calls.
  void set_clock(std::int64_t seconds) { time_ = startup_.time + seconds; }

  StoreResult write(Write request);
  [[nodiscard]] const Item* get(const std::string& key);
  /// The same as get(), but not counted.
  [[nodiscard]] Item* peek(const std::string& key);
  bool remove(const std::string& key);
  void flush();

  void count(const std::string& figure) { ++figures_.at(figure); }
  void reset_statistics();
  void hide_settings() { shows_settings_ = false; }
  /// Returns the answer to `stats WHICH`, which is empty if the command is refused.
  [[nodiscard]] std::map<std::string, std::string> statistics(std::string_view which = {}) const;
  [[nodiscard]] std::uint64_t last_cas() const { return last_cas_; }

 private:
  [[nodiscard]] std::int64_t uptime() const;

  const StartupConfig startup_;
  std::int64_t time_;
  std::uint64_t last_cas_;
  std::int64_t oldest_ = 0;  // the second before the last flush, from a minute before the start
  bool shows_settings_ = true;
  std::map<std::string, Item> items_;
  std::map<std::string, std::uint64_t> figures_;
};

}  // namespace memcachedlock::model
