#include <unistd.h>

#include <cerrno>
#include <chrono>
#include <cstdlib>
#include <mutex>
#include <optional>
#include <system_error>
#include <tuple>
#include <utility>

#include "../base/max_ttl.hpp"
#include "../platform/process.hpp"
#include "../server/circuit_breaker.hpp"
#include "../spec/lock_spec.hpp"
#include "../wire/record.hpp"
#include "../wire/server_metadata.hpp"
#include "memcachedlock/key.hpp"
#include "memcachedlock/testing.hpp"
#include "socket_server.hpp"

namespace memcachedlock::testing {

namespace {

/// Creates a directory that only the current user can access. Uses `TMPDIR` if it is writable, is
/// short enough for a Unix socket path, and contains no character that is special in a server list.
/// Otherwise uses /tmp.
std::string make_private_directory() {
  const char* const tmpdir = secure_getenv("TMPDIR");
  std::string path = tmpdir != nullptr ? tmpdir : "";
  constexpr std::size_t max_path_length = 70;
  if (!path.starts_with('/') || path.size() > max_path_length || access(path.c_str(), W_OK) != 0 ||
      path.find_first_of(",;>\"' \t\r\n") != std::string::npos) {
    path = "/tmp";
  }
  path += "/memcachedlock-XXXXXX";
  if (mkdtemp(path.data()) == nullptr)
    throw std::system_error(errno, std::generic_category(), path);
  return path;
}

/// If the command stored server metadata, backdates its creation time to 1970, so that clients do
/// not wait for leases from before a restart to expire (the restart guard). This is safe only
/// before the test server's first restart, because no earlier lease can exist then.
void backdate_metadata(model::Store& store, const model::ExecutedCommand& command) {
  model::Item* const stored_item = command.result.empty() ? nullptr : store.peek(command.key);
  auto metadata =
      stored_item != nullptr ? detail::ServerMetadata::parse(stored_item->value) : std::nullopt;
  if (!metadata) return;
  metadata->created_at = 0;
  stored_item->value = metadata->encode();
}

/// Removes all holders of the lock by appending a removal operation for each to the key's record.
/// Returns whether there were any holders.
bool remove_all_holders(model::Store& store, const Key& key) {
  const model::Item* const item = store.peek(key.item());
  const auto record = item != nullptr ? detail::Record::parse(item->value) : std::nullopt;
  if (!record || record->holders() == 0) return false;
  std::string log_ops;
  for (std::size_t index = 0; index < record->holders(); ++index) {
    const detail::Entry& holder = record->entries[index];
    detail::append_removal_op(log_ops, holder.acquisition_id, holder.count);
  }
  store.write({model::StorageVerb::append, key.item(), std::move(log_ops)});
  return true;
}

}  // namespace

class Server::State {
 public:
  State() = default;
  ~State() {
    socket_server.reset();
    rmdir(directory.c_str());
  }
  State(const State&) = delete;
  State& operator=(const State&) = delete;

  [[nodiscard]] bool is_in_forked_child() const {
    return creator_process_generation != detail::process_generation();
  }
  [[nodiscard]] std::unique_lock<std::mutex> lock() {
    if (!is_in_forked_child()) return std::unique_lock(mutex);
    throw std::system_error(std::make_error_code(std::errc::operation_not_permitted),
                            "memcachedlock: a forked child cannot control a testing::Server");
  }

  /// Starts or restarts the server with an empty store. The simulated PID is the current
  /// microsecond within the second. Fencing tokens of servers that start in the same second are
  /// ordered by PID, so this keeps them increasing from one test to the next, even across
  /// processes.
  void start() {
    socket_server.reset();
    constexpr std::chrono::seconds second{1};
    const auto now = std::chrono::system_clock::now().time_since_epoch();
    model::StartupConfig startup{
        .pid = 1 + static_cast<int>(now % second / std::chrono::microseconds(1)),
        .time = now / second,
        // With this uptime, a new client waits only for the restart pause.
        .initial_uptime = 2 * detail::max_ttl.count()};
    if (std::exchange(was_started_before, true)) {
      socket_server.emplace(address, startup, [](model::Store&, const model::ExecutedCommand&) {});
    } else {
      socket_server.emplace(address, startup, backdate_metadata);
    }
    resume();
  }
  /// Resumes the server and resets the circuit breakers that clients keep for it, so that the
  /// test's next call reaches the server without waiting for a successful probe.
  void resume() {
    socket_server->resume();
    detail::CircuitBreaker::close_all(address);
  }

  const std::string directory = make_private_directory();
  const std::string address = directory + "/socket";
  const unsigned creator_process_generation = detail::process_generation();
  std::mutex mutex;
  bool was_started_before = false;  // `mutex` guards this member and `socket_server`
  std::optional<model::SocketServer> socket_server;
};

Server::Server() : state_(std::make_unique<State>()) { state_->start(); }

Server::~Server() {
  // In a forked child, leak the state, because the thread and the socket belong to the parent.
  if (state_->is_in_forked_child()) std::ignore = state_.release();
}

const std::string& Server::address() const noexcept { return state_->address; }

void Server::stop() {
  const auto guard = state_->lock();
  state_->socket_server.reset();
}

void Server::restart() {
  const auto guard = state_->lock();
  state_->start();
}

void Server::pause() {
  const auto guard = state_->lock();
  if (state_->socket_server) state_->socket_server->pause();
}

void Server::resume() {
  const auto guard = state_->lock();
  if (state_->socket_server) state_->resume();
}

bool Server::take_away(std::string_view key, std::string_view scope, std::string_view prefix) {
  const Key lock_key(prefix, scope, key);
  const auto guard = state_->lock();
  if (!state_->socket_server) return false;
  model::SocketServer& server = *state_->socket_server;
  const bool was_paused = server.is_paused();
  server.pause();
  bool was_held = remove_all_holders(server.store(), lock_key);
  for (int rank = 1; rank < static_cast<int>(detail::max_replicas); ++rank) {
    was_held =
        remove_all_holders(server.store(), detail::replica_key(lock_key, prefix, rank)) || was_held;
  }
  if (!was_paused) server.resume();
  return was_held;
}

}  // namespace memcachedlock::testing
