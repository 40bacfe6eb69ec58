// A small pool of PostgreSQL connections. If your service has a pool already, use that one.
#pragma once

#include <condition_variable>
#include <cstddef>
#include <memory>
#include <mutex>
#include <pqxx/pqxx>
#include <string>
#include <utility>
#include <vector>

/// Opens up to `size` connections on demand, and replaces broken ones. Thread safe.
class ConnectionPool {
 public:
  ConnectionPool(std::string address, std::size_t size)
      : address_(std::move(address)), free_(size) {}

  /// Borrows a connection for its own lifetime. The constructor waits while all are in use.
  class Loan {
   public:
    explicit Loan(ConnectionPool& pool) : pool_(pool), slot_(pool.take()) {}
    ~Loan() { pool_.give_back(std::move(slot_)); }
    Loan(const Loan&) = delete;
    Loan& operator=(const Loan&) = delete;

    /// @throws pqxx::broken_connection if PostgreSQL can't be reached.
    pqxx::connection& connection() {
      if (!slot_ || !slot_->is_open()) slot_ = std::make_unique<pqxx::connection>(pool_.address_);
      return *slot_;
    }

   private:
    ConnectionPool& pool_;
    std::unique_ptr<pqxx::connection> slot_;
  };

 private:
  std::unique_ptr<pqxx::connection> take() {
    std::unique_lock guard(mutex_);
    returned_.wait(guard, [this] { return !free_.empty(); });
    auto slot = std::move(free_.back());
    free_.pop_back();
    return slot;
  }

  void give_back(std::unique_ptr<pqxx::connection> slot) {
    const std::lock_guard guard(mutex_);
    free_.push_back(std::move(slot));
    returned_.notify_one();
  }

  const std::string address_;
  std::mutex mutex_;
  std::condition_variable returned_;
  std::vector<std::unique_ptr<pqxx::connection>> free_;  // a null entry is not connected yet
};
