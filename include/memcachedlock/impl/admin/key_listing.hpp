// Lists the keys on a server. The code speaks the text protocol itself, because libmemcached's
// command for this misses recent items.
#pragma once

#include <chrono>
#include <string>
#include <string_view>
#include <vector>

#include "memcachedlock/client_options.hpp"
#include "memcachedlock/servers.hpp"

namespace memcachedlock::detail {

/// Returns the names of the items that begin with `prefix`. `options` limit each wait, and `limit`
/// the whole call. Throws Unavailable, ServerError.
std::vector<std::string> list_items(const ServerAddress& server, const ClientOptions& options,
                                    std::string_view prefix, std::chrono::milliseconds limit);

/// What memcached answers to `lru_crawler metadump`, in each of its versions.
/// Reads the answer in whatever pieces it comes:
///   OK                               from 1.6.43 on
///   key=NAME exp=... la=... ...      an item; NAME is percent-encoded
///   END                              from 1.5.4 on; an older one ends with the answer to `version`
/// In place of any of these lines, an error may end the list.
class KeyDump {
 public:
  enum class State {
    reading,
    done,
    busy,       ///< the server makes another list, or an item was locked
    not_known,  ///< the server does not know this kind of list
    refused     ///< see refusal()
  };

  /// Keeps the names that begin with `prefix`.
  explicit KeyDump(std::string_view prefix) : prefix_(prefix) {}

  /// Takes the next bytes. Ignores what comes after the end of the answer.
  void read(std::string_view bytes);
  [[nodiscard]] State state() const noexcept { return state_; }
  [[nodiscard]] const std::vector<std::string>& items() const noexcept { return items_; }
  /// Returns the line that was not expected.
  [[nodiscard]] const std::string& refusal() const noexcept { return line_; }

 private:
  State read_line();

  const std::string prefix_;
  State state_ = State::reading;
  std::string line_;
  std::vector<std::string> items_;
};

}  // namespace memcachedlock::detail
