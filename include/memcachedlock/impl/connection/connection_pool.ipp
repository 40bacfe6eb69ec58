#include "connection_pool.hpp"

#include <algorithm>
#include <cassert>
#include <new>
#include <set>
#include <utility>

#include "../platform/process.hpp"
#include "../platform/scheduler.hpp"

namespace memcachedlock::detail {

namespace {

struct PoolRegistry {
  Mutex mutex;
  std::set<ConnectionPool*> pools MCL_GUARDED_BY(mutex);
};
constinit PerProcessForever<PoolRegistry> pool_registries;

/// Runs after the destructors of static objects, which may release locks.
[[gnu::destructor(101)]] void read_deleted_keys_at_exit() {
  PoolRegistry* const registry = pool_registries.find();
  if (registry == nullptr) return;
  const MutexLock lock(registry->mutex);
  for (ConnectionPool* const pool : registry->pools) pool->read_deleted_keys_and_close();
}

}  // namespace

ConnectionPool::ExitRegistration::ExitRegistration(ConnectionPool& pool) : pool_(pool) {
  PoolRegistry& registry = pool_registries.get();
  const MutexLock lock(registry.mutex);
  registry.pools.insert(&pool_);
}

ConnectionPool::ExitRegistration::~ExitRegistration() {
  PoolRegistry* const registry = pool_registries.find();
  if (registry == nullptr) return;  // in a forked child
  const MutexLock lock(registry->mutex);
  registry->pools.erase(&pool_);
}

ConnectionPool::ConnectionPool(const ServerAddress& address, const ClientOptions& options,
                               std::size_t max_connections, HandshakeThrottle* handshake_throttle)
    : address_(address),
      options_(options),
      max_connections_(max_connections),
      handshake_throttle_(handshake_throttle) {
  if (auto tls = tls_options_for(address, options))
    sessions_.emplace(address, options, *std::move(tls));
  if (handshake_throttle_ != nullptr) handshake_throttle_->add_listener(*this);
}

ConnectionPool::~ConnectionPool() {
  if (handshake_throttle_ != nullptr) handshake_throttle_->remove_listener(*this);
  read_deleted_keys_and_close();
}

void ConnectionPool::read_deleted_keys_and_close() noexcept {
  const MutexLock lock(mutex_);
  for (auto& connection : idle_connections_) {
    if (connection->deleted_keys().empty()) continue;
    connection->read_deleted_keys_before_closing();
    connection.reset();
  }
  connection_count_ -= std::erase(idle_connections_, nullptr);
}

std::size_t ConnectionPool::size() {
  const MutexLock lock(mutex_);
  return connection_count_;
}

bool ConnectionPool::has_idle_connection() {
  const MutexLock lock(mutex_);
  return !idle_connections_.empty();
}

bool ConnectionPool::has_open_connection() {
  const MutexLock lock(mutex_);
  return connection_count_ > opening_connection_count_;
}

void ConnectionPool::pause_new_connections(std::string cause) {
  const MutexLock lock(mutex_);
  no_new_connections_until_ = Clock::now() + pause_after_failure;
  pause_cause_ = std::move(cause);
}

void ConnectionPool::delay_new_connections(Clock::duration delay) {
  const MutexLock lock(mutex_);
  delayed_thread_ = std::this_thread::get_id();
  delayed_until_ = Clock::now() + delay;
}

PoolShortage ConnectionPool::shortage_since(Clock::time_point began) {
  using Kind = PoolShortage::Kind;
  const MutexLock lock(mutex_);
  if (connection_count_ == max_connections_) return {Kind::all_in_use};
  if (began < no_new_connections_until_) return {Kind::connect_failed, pause_cause_};
  return {handshake_throttle_ != nullptr ? Kind::handshake_pending : Kind::not_grown};
}

Clock::time_point ConnectionPool::end_of_pause() const {
  return std::this_thread::get_id() == delayed_thread_
             ? std::max(no_new_connections_until_, delayed_until_)
             : no_new_connections_until_;
}

bool ConnectionPool::may_open_connection(Clock::time_point now) const {
  // A pause needs a connection to wait for. With TLS, even one that is still being opened counts,
  // because further handshakes would add to an overload.
  const bool can_wait = connection_count_ > (sessions_ ? 0 : opening_connection_count_);
  return connection_count_ < max_connections_ && (!can_wait || now >= end_of_pause());
}

bool ConnectionPool::is_exhausted() {
  const MutexLock lock(mutex_);
  // Requests also queue in a pool that may grow, because the handshake throttle delays the growth.
  return idle_connections_.empty() && (!waiters_.empty() || !may_open_connection(Clock::now()));
}

/// The lease renewal thread is exempt from the handshake limit, because after a server restart it
/// must reclaim the erased locks before other clients acquire them.
HandshakeThrottle::Priority ConnectionPool::handshake_priority() const {
  using Priority = HandshakeThrottle::Priority;
  if (Scheduler::has_role(Scheduler::Role::renewing)) return Priority::urgent;
  return connection_count_ > 0 ? Priority::optional : Priority::normal;
}

Clock::time_point ConnectionPool::next_chance_to_open(Clock::time_point tried_at) const {
  const auto if_later = [&](Clock::time_point time) {
    return time > tried_at ? time : Clock::time_point::max();
  };
  const auto pause_end = if_later(end_of_pause());
  if (handshake_throttle_ == nullptr) return pause_end;
  return std::min(pause_end, if_later(handshake_throttle_->earliest_begin(handshake_priority())));
}

/// Returns permission to open a new connection, or nullopt if the pool may not grow now or too many
/// TLS or SASL handshakes are in progress.
std::optional<ConnectionPool::ConnectionOrPermit> ConnectionPool::try_reserve_new_connection(
    Clock::time_point now) {
  if (!may_open_connection(now)) return std::nullopt;
  ConnectionOrPermit connection_or_permit;
  if (handshake_throttle_ != nullptr) {
    connection_or_permit.handshake_permit =
        handshake_throttle_->try_begin(handshake_priority(), now);
    if (!connection_or_permit.handshake_permit) return std::nullopt;
  }
  ++connection_count_;
  ++opening_connection_count_;
  return connection_or_permit;
}

/// The most recently used connection is lent first, so the surplus of a burst collects at the
/// front.
void ConnectionPool::close_unused_since(Clock::time_point time) {
  while (idle_connections_.size() > 1 && idle_connections_.front()->request_sent_at() < time) {
    idle_connections_.front()->read_deleted_keys_before_closing();
    idle_connections_.erase(idle_connections_.begin());
    --connection_count_;
  }
}

std::optional<ConnectionPool::ConnectionOrPermit> ConnectionPool::check_out(
    const ConnectionWait& limit) {
  const MutexLock lock(mutex_);
  // A pool that needs handshakes grows so slowly that the next burst could time out.
  if (handshake_throttle_ == nullptr) close_unused_since(limit.began - max_idle_time);
  if (!idle_connections_.empty()) {
    ConnectionOrPermit idle_connection{std::move(idle_connections_.back())};
    idle_connections_.pop_back();
    return idle_connection;
  }
  auto tried_at = Clock::now();
  std::optional<ConnectionOrPermit> connection_or_permit = try_reserve_new_connection(tried_at);
  if (connection_or_permit) return connection_or_permit;

  Waiter self;
  const auto own_position = waiters_.insert(waiters_.end(), &self);
  while (!connection_or_permit && tried_at < limit.end()) {
    const bool is_first = own_position == waiters_.begin();
    self.wakeup.wait_until(
        mutex_, is_first ? std::min(limit.end(), next_chance_to_open(tried_at)) : limit.end());
    if (self.connection) return ConnectionOrPermit{std::move(self.connection)};
    // A pause that ends just after the limit must not start a second wait for a hung server.
    tried_at = std::min(Clock::now(), limit.end());
    connection_or_permit = try_reserve_new_connection(tried_at);
  }
  waiters_.erase(own_position);
  wake_first_waiter();
  return connection_or_permit;
}

void ConnectionPool::on_handshake_end() noexcept {
  const MutexLock lock(mutex_);
  wake_first_waiter();
}

void ConnectionPool::wake_first_waiter() {
  if (!waiters_.empty() && connection_count_ < max_connections_)
    waiters_.front()->wakeup.notify_one();
}

void ConnectionPool::check_in(std::unique_ptr<Connection> connection,
                              bool was_already_open) noexcept {
  const MutexLock lock(mutex_);
  if (!was_already_open) --opening_connection_count_;
  assert(idle_connections_.size() < connection_count_ && connection_count_ <= max_connections_);
  if (connection != nullptr && !waiters_.empty()) {
    Waiter& next = *waiters_.front();
    waiters_.pop_front();
    next.connection = std::move(connection);
    // Notify under the mutex, because the waiter may destroy `next` once the mutex is released.
    next.wakeup.notify_one();
    return wake_first_waiter();
  }
  try {
    if (connection != nullptr) {
      idle_connections_.push_back(std::move(connection));
      return;
    }
  } catch (const std::bad_alloc&) {  // no room in the idle list, so close the connection
  }
  --connection_count_;
  wake_first_waiter();
}

std::optional<ConnectionPool::PooledConnection> ConnectionPool::borrow(
    const ConnectionWait& limit) {
  if (sessions_) sessions_->close_older_than(limit.began - max_idle_time);
  auto connection_or_permit = check_out(limit);
  if (!connection_or_permit) return std::nullopt;
  const bool was_already_open = connection_or_permit->connection != nullptr;
  try {
    if (!was_already_open)
      connection_or_permit->connection = std::make_unique<Connection>(address_, options_);
  } catch (...) {
    check_in(nullptr, was_already_open);
    throw;
  }
  return PooledConnection(*this, *std::move(connection_or_permit), was_already_open);
}

ConnectionPool::PooledConnection::PooledConnection(ConnectionPool& pool,
                                                   ConnectionOrPermit connection_or_permit,
                                                   bool was_already_open) noexcept
    : pool_(&pool),
      connection_(std::move(connection_or_permit.connection)),
      handshake_permit_(std::move(connection_or_permit.handshake_permit)),
      was_already_open_(was_already_open) {}

void ConnectionPool::PooledConnection::begin(std::chrono::milliseconds limit) {
  const HandshakeThrottle::Permit handshake_permit = std::move(handshake_permit_);
  const auto began = handshake_permit ? Clock::now() : Clock::time_point{};
  try {
    if (!was_already_open_ && pool_->sessions_)
      connection_->use_session(pool_->sessions_->connect(pool_->max_connections_ - pool_->size()));
    connection_->begin(limit);
  } catch (const Failure& failure) {
    // Only abandoned work burdens the server, whereas a backoff delays the recovery.
    const bool has_begun_work =
        failure.phase == Failure::Phase::handshake || !pool_->options_.sasl_user.empty();
    if (handshake_permit && failure.kind == Failure::Kind::timeout && has_begun_work &&
        !failure.was_session_kept)
      handshake_permit->note_timeout(Clock::now());
    throw;
  }
  if (handshake_permit) handshake_permit->note_success(began, Clock::now());
}

ConnectionPool::PooledConnection::~PooledConnection() {
  if (connection_ == nullptr) return;  // moved from
  if (!should_return_to_pool_) connection_.reset();
  pool_->check_in(std::move(connection_), was_already_open_);
}

void ConnectionPool::discard_idle(std::optional<std::uint64_t> kept_incarnation,
                                  bool keeps_sessions) {
  std::vector<std::unique_ptr<Connection>> connections_to_close;
  const MutexLock lock(mutex_);
  connections_to_close.reserve(idle_connections_.size());
  for (auto& connection : idle_connections_) {
    if (connection->incarnation() != kept_incarnation)
      connections_to_close.push_back(std::move(connection));
  }
  connection_count_ -= std::erase(idle_connections_, nullptr);
  if (!keeps_sessions) return;
  for (const auto& connection : connections_to_close)
    sessions_->keep(connection->release_session());
}

}  // namespace memcachedlock::detail
