// A fixture for tests that write words of a lock's record by hand. They imitate a client that has
// died, or whose word comes late.
#pragma once

#include <gtest/gtest.h>

#include <chrono>
#include <regex>
#include <string>

#include "memcachedlock/memcachedlock.hpp"

/// `Server` is LocalServer or sim::Server.
template <class Server>
class HandWritten : public testing::Test {
 protected:
  void put(const std::string& value) const {
    (void)server.ask("set memcachedlock:key 0 0 " + std::to_string(value.size()) + "\r\n" + value +
                     "\r\n");
  }
  void append(const std::string& words) const {
    (void)server.ask("append memcachedlock:key 0 0 " + std::to_string(words.size()) + "\r\n" +
                     words + "\r\n");
  }
  [[nodiscard]] std::string record() const { return server.get("memcachedlock:key"); }
  /// What the server's clock will show in `seconds`.
  [[nodiscard]] std::string time_in(long seconds) const {
    return std::to_string(server.counted({"time"}) + seconds);
  }
  static std::string entry(const std::string& token, const std::string& end,
                           const std::string& lease = "1000") {
    return token + ":x:" + lease + ":" + end + ":0:1:-:-@elsewhere:1:1";
  }
  /// The first group of the regular expression `form` in the record, or "" if it does not match.
  [[nodiscard]] std::string part(const std::string& form) const {
    std::smatch match;
    const std::string text = record();
    return std::regex_search(text, match, std::regex(form)) ? match[1].str() : "";
  }
  [[nodiscard]] long number(const std::string& form) const {
    const std::string text = part(form);
    return text.empty() ? 0 : std::stol(text);
  }
  /// The NOTIFY_ADDRESS of an entry, by default of the first waiter; "" if there is none.
  [[nodiscard]] std::string address(const std::string& token = "",
                                    const std::string& kind = "[?*]") const {
    return part(kind + token + "[^ ]*:([0-9a-f]{8}\\.[0-9]+):");
  }
  /// Stores a lock that another process holds for an hour.
  void put_holder() const {
    put("mcl2 " + time_in(7'200) + " +" + entry("held.1", time_in(3'600), "3600000"));
  }
  /// A lock that skips the local queue, because its owner is not the thread. So it enters the queue
  /// in memcached, as a waiter of another process does.
  static memcachedlock::RLock stranger(
      const memcachedlock::MemcachedClient& client,
      std::chrono::milliseconds timeout = std::chrono::seconds(30)) {
    return {client,
            "key",
            {.timeout = timeout, .renew = false, .owner = memcachedlock::OwnerId::unique()}};
  }

  Server server;
};
