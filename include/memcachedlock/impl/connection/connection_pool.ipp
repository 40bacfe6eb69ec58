#include "connection_pool.hpp"

#include <algorithm>
#include <cassert>
#include <new>
#include <utility>

#include "../platform/scheduler.hpp"

namespace memcachedlock::detail {

ConnectionPool::ConnectionPool(const ServerAddress& address, const ClientOptions& options,
                               std::size_t max_connections, HandshakeThrottle* handshakes)
    : address_(address),
      options_(options),
      max_connections_(max_connections),
      handshakes_(handshakes) {}

std::size_t ConnectionPool::size() {
  const MutexLock lock(mutex_);
  return connection_count_;
}

bool ConnectionPool::has_open() {
  const MutexLock lock(mutex_);
  return connection_count_ > opening_;
}

void ConnectionPool::stop_growing() {
  const MutexLock lock(mutex_);
  grows_from_ = Clock::now() + std::chrono::seconds(1);
}

void ConnectionPool::delay_growth(Clock::duration time) {
  const MutexLock lock(mutex_);
  if (idle_.empty()) grows_from_ = std::max(grows_from_, Clock::now() + time);
}

bool ConnectionPool::may_grow() const {
  return connection_count_ < max_connections_ &&
         (connection_count_ == opening_ || Clock::now() >= grows_from_);
}

bool ConnectionPool::is_exhausted() {
  const MutexLock lock(mutex_);
  return idle_.empty() && !may_grow();
}

/// The renewal thread does not wait for other handshakes, because after a restart holders must
/// reclaim their locks before anyone else acquires them.
std::optional<ConnectionPool::Loan> ConnectionPool::try_to_open() {
  if (!may_grow()) return std::nullopt;
  Loan loan;
  if (handshakes_ != nullptr) {
    using Priority = HandshakeThrottle::Priority;
    const Priority priority = connection_count_ > 0 ? Priority::optional : Priority::normal;
    loan.handshake = handshakes_->try_begin(
        Scheduler::has_role(Scheduler::Role::renewing) ? Priority::urgent : priority, Clock::now());
    if (!loan.handshake) return std::nullopt;
  }
  ++connection_count_;
  ++opening_;
  return loan;
}

std::optional<ConnectionPool::Loan> ConnectionPool::check_out(const WaitLimit& limit) {
  const MutexLock lock(mutex_);
  if (!idle_.empty()) {
    Loan idle{std::move(idle_.back())};
    idle_.pop_back();
    return idle;
  }
  std::optional<Loan> loan = try_to_open();
  if (loan) return loan;

  Waiter self;
  const auto own = waiters_.insert(waiters_.end(), &self);
  while (!loan && Clock::now() < limit.end()) {
    // The first waiter polls, because nothing wakes it when `grows_from_` passes or a handshake
    // permit becomes available.
    constexpr std::chrono::milliseconds poll{2};
    const bool polls = own == waiters_.begin() && connection_count_ < max_connections_;
    self.woken.wait_until(mutex_, polls ? Clock::now() + poll : limit.end());
    if (self.connection) return Loan{std::move(self.connection)};
    loan = try_to_open();
  }
  waiters_.erase(own);
  wake_first_waiter();
  return loan;
}

void ConnectionPool::wake_first_waiter() {
  if (!waiters_.empty() && connection_count_ < max_connections_)
    waiters_.front()->woken.notify_one();
}

void ConnectionPool::check_in(std::unique_ptr<Connection> connection, bool used_before) noexcept {
  const MutexLock lock(mutex_);
  if (!used_before) --opening_;
  assert(idle_.size() < connection_count_ && connection_count_ <= max_connections_);
  if (connection != nullptr && !waiters_.empty()) {
    Waiter& next = *waiters_.front();
    waiters_.pop_front();
    next.connection = std::move(connection);
    // Notify under the mutex, because the waiter may destroy `next` once the mutex is released.
    next.woken.notify_one();
    return wake_first_waiter();
  }
  try {
    if (connection != nullptr) {
      idle_.push_back(std::move(connection));
      return;
    }
  } catch (const std::bad_alloc&) {  // the connection is closed instead
  }
  --connection_count_;
  wake_first_waiter();
}

std::optional<ConnectionPool::PooledConnection> ConnectionPool::borrow(const WaitLimit& limit) {
  auto loan = check_out(limit);
  if (!loan) return std::nullopt;
  const bool used_before = loan->connection != nullptr;
  try {
    if (!used_before) loan->connection = std::make_unique<Connection>(address_, options_);
  } catch (...) {
    check_in(nullptr, used_before);
    throw;
  }
  return PooledConnection(*this, *std::move(loan), used_before);
}

ConnectionPool::PooledConnection::PooledConnection(ConnectionPool& pool, Loan loan,
                                                   bool used_before) noexcept
    : pool_(&pool),
      connection_(std::move(loan.connection)),
      handshake_(std::move(loan.handshake)),
      used_before_(used_before) {}

void ConnectionPool::PooledConnection::begin(std::chrono::milliseconds limit) {
  const HandshakeThrottle::Permit handshake = std::move(handshake_);
  const auto began = handshake ? Clock::now() : Clock::time_point{};
  try {
    connection_->begin(limit);
  } catch (const Failure& failure) {
    if (handshake && failure.kind == Failure::Kind::timeout) handshake->note_timeout(Clock::now());
    throw;
  }
  if (handshake) handshake->note_success(began, Clock::now());
}

ConnectionPool::PooledConnection::~PooledConnection() {
  if (connection_ == nullptr) return;  // moved from
  if (!keep_) connection_.reset();
  pool_->check_in(std::move(connection_), used_before_);
}

void ConnectionPool::discard_idle(std::optional<std::uint64_t> kept_incarnation) {
  std::vector<std::unique_ptr<Connection>> broken;
  const MutexLock lock(mutex_);
  broken.reserve(idle_.size());
  for (auto& connection : idle_) {
    if (connection->incarnation() != kept_incarnation) broken.push_back(std::move(connection));
  }
  connection_count_ -= std::erase(idle_, nullptr);
}

}  // namespace memcachedlock::detail
