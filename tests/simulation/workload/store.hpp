// Store: a database with optimistic transactions, which checks fencing tokens as fence() does.
#pragma once

#include <cstdint>
#include <memcachedlock/fencing_token.hpp>

namespace workload {

struct Conflict {};
struct LateWriter {};

class Store {
 public:
  [[nodiscard]] std::uint64_t version() const { return version_; }

  /// Commits a transaction that began at `version`. A writer without a lock has no token, and
  /// a best-effort writer does not fence.
  void commit(std::uint64_t version, memcachedlock::FencingToken token) {
    if (token == memcachedlock::FencingToken::unsupported()) token = {};
    if (token && token < highest_) throw LateWriter();
    if (version != version_) throw Conflict();
    if (token) highest_ = token;
    ++version_;
  }

 private:
  std::uint64_t version_ = 0;
  memcachedlock::FencingToken highest_;
};

}  // namespace workload
