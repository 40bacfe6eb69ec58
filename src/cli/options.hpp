// The options that all subcommands share.
#pragma once

#include <chrono>
#include <optional>
#include <string>

#include "memcachedlock/client.hpp"

namespace memcachedlock::cli {

using std::chrono::milliseconds;

/// An error in the command line. Its message is one line.
struct UsageError : std::runtime_error {
  using std::runtime_error::runtime_error;
};

struct CommonOptions {
  std::optional<std::string> servers;  ///< default: MEMCACHEDLOCK_SERVERS, or 127.0.0.1:11211
  std::string scope;
  std::string prefix = ClientOptions{}.prefix;
  std::string sasl_user;
  std::string password_file;
  std::optional<milliseconds> request_timeout;
  bool uses_tls = false;
  bool has_tls_flag = false;  ///< distinguishes --tls=off from the default
  TlsOptions tls;             ///< from the command line; empty fields fall back to the environment
  std::optional<bool> best_effort;  ///< default: MEMCACHEDLOCK_BEST_EFFORT
  bool notify = true;
  bool json = false;
  bool color = false;

  /// Creates a client with these options. Throws InvalidServers, InvalidOption or UsageError.
  [[nodiscard]] MemcachedClient connect(std::shared_ptr<Observer> observer = nullptr) const;
};

}  // namespace memcachedlock::cli
