// A small pool of PostgreSQL connections. If your service already has a pool, use it instead.
#pragma once

#include <poll.h>

#include <chrono>
#include <condition_variable>
#include <cstddef>
#include <memory>
#include <mutex>
#include <pqxx/pqxx>
#include <stdexcept>
#include <string>
#include <utility>
#include <vector>

/// Opens up to `size` connections on demand and replaces broken ones. Thread-safe.
class ConnectionPool {
 public:
  ConnectionPool(std::string address, std::size_t size)
      : address_(std::move(address)), free_(size) {}

  struct Exhausted : std::runtime_error {
    Exhausted() : std::runtime_error("all connections to PostgreSQL are in use") {}
  };

  /// Borrows a connection until destroyed. Throws Exhausted if none is available within 5 s.
  class Loan {
   public:
    explicit Loan(ConnectionPool& pool) : pool_(pool), slot_(pool.take()) {}
    ~Loan() { pool_.give_back(std::move(slot_), discard_); }
    Loan(const Loan&) = delete;
    Loan& operator=(const Loan&) = delete;

    /// @throws pqxx::broken_connection if PostgreSQL is unreachable.
    pqxx::connection& connection() {
      if (!slot_ || is_broken(*slot_)) slot_ = std::make_unique<pqxx::connection>(pool_.address_);
      return *slot_;
    }

    /// Closes this connection and all idle ones when the loan ends.
    void discard() { discard_ = true; }

   private:
    ConnectionPool& pool_;
    std::unique_ptr<pqxx::connection> slot_;
    bool discard_ = false;
  };

 private:
  /// is_open() detects a server restart only after a statement has failed, so this also polls the
  /// socket. An idle connection is readable only if the server has closed it.
  static bool is_broken(const pqxx::connection& idle) {
    pollfd socket{.fd = idle.sock(), .events = POLLIN, .revents = 0};
    return !idle.is_open() || poll(&socket, 1, /*timeout=*/0) != 0;
  }

  std::unique_ptr<pqxx::connection> take() {
    std::unique_lock guard(mutex_);
    const auto has_free = [this] { return !free_.empty(); };
    if (!returned_.wait_for(guard, std::chrono::seconds(5), has_free)) throw Exhausted();
    auto slot = std::move(free_.back());
    free_.pop_back();
    return slot;
  }

  void give_back(std::unique_ptr<pqxx::connection> slot, bool discard) {
    const std::lock_guard guard(mutex_);
    if (discard || (slot && !slot->is_open())) {
      slot.reset();
      for (auto& idle : free_) idle.reset();  // they may still point to the old primary
    }
    free_.push_back(std::move(slot));
    returned_.notify_one();
  }

  const std::string address_;
  std::mutex mutex_;
  std::condition_variable returned_;
  std::vector<std::unique_ptr<pqxx::connection>> free_;  // a null entry is not connected yet
};
