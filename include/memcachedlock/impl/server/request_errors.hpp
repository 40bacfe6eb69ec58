// Turns the failure of a request into an error that names its cause, and says what to do.
#pragma once

#include <chrono>
#include <optional>
#include <string>
#include <string_view>

#include "../base/failure.hpp"
#include "../connection/connection_pool.hpp"
#include "../net/probe.hpp"

namespace memcachedlock::detail {

/// Builds the errors for one server. Keeps references to its arguments. Thread-safe.
class RequestErrors {
 public:
  RequestErrors(const ServerAddress& address, const std::string& name, const ClientOptions& options)
      : address_(address), server_name_(name), options_(options) {}

  /// Tries to find the cause of `failure`, which may involve probing the server over a separate
  /// connection. `has_responded_before` means that the server has responded as memcached before.
  [[nodiscard]] std::optional<ServiceProblem> diagnose(const Failure& failure,
                                                       bool has_responded_before) const;

  [[nodiscard]] Unavailable unavailable(std::string_view cause, std::string_view key) const;
  /// Throws Unavailable or ServerError.
  [[noreturn]] void throw_error(const Failure& failure, const std::optional<ServiceProblem>& cause,
                                std::string_view key) const;
  [[noreturn]] void throw_no_connection(std::string_view key, std::chrono::milliseconds waited,
                                        const PoolShortage& shortage,
                                        bool is_foreground_pool) const;

 private:
  const ServerAddress& address_;
  const std::string& server_name_;
  const ClientOptions& options_;
};

}  // namespace memcachedlock::detail
