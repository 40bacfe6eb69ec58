#include "connection_pool.hpp"

#include <algorithm>
#include <cassert>
#include <new>
#include <utility>

namespace memcachedlock::detail {

ConnectionPool::ConnectionPool(const ServerAddress& address, const ClientOptions& options,
                               std::size_t most)
    : address_(address), options_(options), max_connections_(most) {}

std::size_t ConnectionPool::size() {
  const MutexLock lock(mutex_);
  return made_;
}

bool ConnectionPool::has_idle() {
  const MutexLock lock(mutex_);
  return !idle_.empty();
}

std::optional<std::unique_ptr<Connection>> ConnectionPool::check_out(
    std::chrono::milliseconds limit, Prefer prefer) {
  const MutexLock lock(mutex_);
  if (waiters_.empty()) {
    if (!idle_.empty() && !(prefer == Prefer::fresh && made_ < max_connections_)) {
      auto connection = std::move(idle_.back());
      idle_.pop_back();
      return connection;
    }
    if (made_ < max_connections_) {
      ++made_;
      return nullptr;
    }
  }
  const auto deadline = Clock::now() + limit;
  Waiter self;
  const auto own = waiters_.insert(waiters_.end(), &self);
  while (!self.is_served && Clock::now() < deadline) self.served.wait_until(mutex_, deadline);
  if (self.is_served) return std::move(self.connection);
  waiters_.erase(own);
  return std::nullopt;
}

void ConnectionPool::check_in(std::unique_ptr<Connection> connection) noexcept {
  const MutexLock lock(mutex_);
  assert(idle_.size() < made_ && made_ <= max_connections_);
  if (!waiters_.empty()) {
    Waiter& next = *waiters_.front();
    waiters_.pop_front();
    next.connection = std::move(connection);
    next.is_served = true;
    // Under the mutex, because `next` is destroyed soon after.
    next.served.notify_one();
    return;
  }
  try {
    if (connection != nullptr) {
      idle_.push_back(std::move(connection));
      return;
    }
  } catch (const std::bad_alloc&) {  // the connection is closed instead
  }
  --made_;
}

std::optional<ConnectionPool::PooledConnection> ConnectionPool::borrow(
    std::chrono::milliseconds limit, Prefer prefer) {
  auto taken = check_out(limit, prefer);
  if (!taken) return std::nullopt;
  const bool used_before = *taken != nullptr;
  try {
    if (!used_before) *taken = std::make_unique<Connection>(address_, options_);
  } catch (...) {
    check_in(nullptr);
    throw;
  }
  return PooledConnection(*this, *std::move(taken), used_before);
}

ConnectionPool::PooledConnection::PooledConnection(ConnectionPool& pool,
                                                   std::unique_ptr<Connection> connection,
                                                   bool used_before) noexcept
    : pool_(&pool), connection_(std::move(connection)), used_before_(used_before) {}

ConnectionPool::PooledConnection::~PooledConnection() {
  if (connection_ == nullptr) return;  // moved from
  if (!keep_) connection_.reset();
  pool_->check_in(std::move(connection_));
}

void ConnectionPool::discard_idle() {
  std::vector<std::unique_ptr<Connection>> broken;
  const MutexLock lock(mutex_);
  made_ -= idle_.size();
  broken.swap(idle_);
}

}  // namespace memcachedlock::detail
