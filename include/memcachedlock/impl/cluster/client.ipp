#include "memcachedlock/client.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <cstdlib>
#include <mutex>
#include <optional>
#include <tuple>
#include <utility>
#include <vector>

#include "../base/max_ttl.hpp"
#include "../connection/connection.hpp"
#include "../net/environment.hpp"
#include "../net/tls_context.hpp"
#include "../platform/atfork_mutex.hpp"
#include "../platform/pool_budget.hpp"
#include "../platform/process.hpp"
#include "cluster.hpp"
#include "memcachedlock/detail/messages/wording.hpp"
#include "memcachedlock/detail/wrappers/client_source.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock {

namespace {

// The client from set_default_client(). It is deliberately leaked at exit, because functions that
// the application has wrapped in a lock may be called after static objects are destroyed.
constinit const MemcachedClient* default_client_override MCL_GUARDED_BY(detail::atfork_mutex) =
    nullptr;

void validate_credentials(const ClientOptions& options) {
  if (!options.sasl_user.empty() && options.protocol != Protocol::binary) {
    throw InvalidOption(detail::reworded("ClientOptions::sasl_user requires Protocol::binary"));
  }
  if (options.sasl_user.contains('\0') || options.sasl_password.contains('\0')) {
    throw InvalidOption(
        detail::reworded("ClientOptions::sasl_user and sasl_password must not contain a NUL byte"));
  }
  if (!options.sasl_user.empty() && !detail::Connection::supports_sasl()) {
    throw InvalidOption(detail::reworded(
        "ClientOptions::sasl_user is set, but libmemcached was built without SASL; use a build "
        "with SASL, such as libmemcached-awesome with -DENABLE_SASL=ON"));
  }
}

ClientOptions validated_options(ClientOptions options) {
  const auto check_timeout = [](std::string_view name, std::chrono::milliseconds limit) {
    if (limit.count() <= 0 || limit > std::chrono::hours(1)) {
      throw InvalidOption(
          detail::reworded(fmt::format("ClientOptions::{} is {} ms; it must be more than 0 and at "
                                       "most an hour",
                                       name, limit.count())));
    }
  };
  check_timeout("connect_timeout", options.connect_timeout);
  check_timeout("operation_timeout", options.operation_timeout);
  if (options.restart_window.count() < 0 || options.restart_window > detail::max_ttl) {
    throw InvalidOption(
        fmt::format("ClientOptions::restart_window is {} ms; it must be 0 or more and at most 30 "
                    "days",
                    options.restart_window.count()));
  }

  const auto is_allowed = [](char c) { return c > ' ' && c <= '~' && c != '^'; };
  if (options.prefix.size() > 64 || !std::ranges::all_of(options.prefix, is_allowed)) {
    throw InvalidOption(detail::reworded(
        "ClientOptions::prefix must be printable ASCII without spaces and '^', at most 64 bytes"));
  }
  if (options.connections == 0) {
    throw InvalidOption("ClientOptions::connections is 0; it must be at least 1");
  }
  validate_credentials(options);

  if (options.tls) {
    options.tls = detail::validated_tls_options(*std::move(options.tls));
    // Notifications are unencrypted and contain the secret needed to forge grants to their
    // receiver, so with TLS they require an explicit opt-in.
    options.notify =
        options.notify && (options.tls->notify || detail::notifications_explicitly_enabled());
  }
  return options;
}

/// Creates the Cluster. If an invalid list came from the environment, the error names the variable
/// so that the user knows what to correct.
std::shared_ptr<detail::Cluster> make_cluster(std::string_view servers, ClientOptions options) {
  try {
    return std::make_shared<detail::Cluster>(servers, std::move(options));
  } catch (const InvalidServers& error) {
    const char* const variable = std::getenv("MEMCACHEDLOCK_SERVERS");
    if (variable == nullptr || servers != variable) throw;
    throw InvalidServers(
        fmt::format("MEMCACHEDLOCK_SERVERS: {}", detail::without_library_prefix(error.what())));
  }
}

}  // namespace

namespace detail {

void link_memcachedlock_or_include_implementation_hpp_in_one_source_file() noexcept {}

Cluster& Cluster::of(const MemcachedClient& client) { return *client.cluster_; }

std::optional<MemcachedClient> default_client() noexcept {
  const MutexLock lock(atfork_mutex);
  if (default_client_override == nullptr) return std::nullopt;
  return *default_client_override;
}

}  // namespace detail

void set_thread_limit(std::size_t threads) noexcept {
  detail::PoolBudget::configured_thread_limit = threads;
}

void set_default_client(const std::optional<MemcachedClient>& client) {
  auto replacement = client ? std::make_unique<const MemcachedClient>(*client) : nullptr;
  // `lock` is declared after `replacement`, so the mutex is released before `replacement` destroys
  // the previous client.
  const detail::MutexLock lock(detail::atfork_mutex);
  replacement.reset(std::exchange(default_client_override, replacement.release()));
}

MemcachedClient::MemcachedClient(std::string_view servers, ClientOptions options)
    : cluster_(make_cluster(servers, validated_options(std::move(options)))) {
  ++cluster_->client_object_count;
}

MemcachedClient::~MemcachedClient() { --cluster_->client_object_count; }

MemcachedClient::MemcachedClient(const MemcachedClient& replacement) noexcept
    : cluster_(replacement.cluster_) {
  ++cluster_->client_object_count;
}

MemcachedClient& MemcachedClient::operator=(const MemcachedClient& replacement) noexcept {
  if (this == &replacement) return *this;
  MemcachedClient copy(replacement);
  cluster_.swap(copy.cluster_);
  return *this;
}

MemcachedClient MemcachedClient::from_environment() {
  using Settings = std::tuple<std::string, std::string, std::string, std::optional<TlsOptions>,
                              bool, std::chrono::milliseconds>;
  struct Clients {
    std::mutex mutex;
    std::vector<std::pair<Settings, MemcachedClient>> by_settings;
  };
  // Never destroyed, because functions that the application has wrapped in a lock may be called
  // after static objects are destroyed.
  static auto& per_process_clients = *new detail::PerProcess<Clients>;
  Clients& clients = per_process_clients.get();
  const std::string servers = servers_from_environment();
  const ClientOptions options = options_from_environment();
  const Settings settings{servers,     options.sasl_user,   options.sasl_password,
                          options.tls, options.best_effort, options.restart_window};
  const std::lock_guard lock(clients.mutex);
  for (const auto& [client_settings, client] : clients.by_settings) {
    if (client_settings == settings) return client;
  }
  const MemcachedClient client(servers, options);
  return clients.by_settings.emplace_back(settings, client).second;
}

const std::vector<ServerAddress>& MemcachedClient::servers() const noexcept {
  return cluster_->membership_tracker().configured_list().addresses();
}

const ClientOptions& MemcachedClient::options() const noexcept { return cluster_->options(); }

const ServerAddress& MemcachedClient::server_of(std::string_view key,
                                                std::string_view scope) const {
  return cluster_->server_of(Key(options().prefix, scope, key)).address();
}

}  // namespace memcachedlock
