// Which client a wrapped function uses.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <atomic>
#include <memory>
#include <optional>
#include <utility>

#include "memcachedlock/client.hpp"

namespace memcachedlock::detail {

/// Does nothing. Its name is the advice among the linker's errors for a program that links nothing.
MEMCACHEDLOCK_EXPORT void
link_memcachedlock_or_include_implementation_hpp_in_one_source_file() noexcept;

/// The client of a wrapped callable and of its copies. If none is given, it is that of
/// set_default_client(). Without that too, it is made from the environment at the first call.
/// Thread safe.
class ClientSource {
 public:
  explicit ClientSource(std::optional<MemcachedClient> client)
      : source_(std::make_shared<Source>()) {
    link_memcachedlock_or_include_implementation_hpp_in_one_source_file();
    source_->given = std::move(client);
  }
  // Copied even by a move, so that a moved-from callable can still be called.
  ClientSource(const ClientSource&) = default;
  ClientSource& operator=(const ClientSource&) = default;
  ~ClientSource() = default;
  [[nodiscard]] MemcachedClient current() const {
    if (source_->given) return *source_->given;
    const auto chosen = default_client();
    return chosen ? *chosen : source_->from_environment();
  }

 private:
  struct Source {
    Source() = default;
    Source(const Source&) = delete;
    Source& operator=(const Source&) = delete;
    ~Source() { delete found.load(); }
    const MemcachedClient& from_environment() {
      const MemcachedClient* known = found.load();
      if (known != nullptr) return *known;
      auto fresh = std::make_unique<MemcachedClient>(MemcachedClient::from_environment());
      if (found.compare_exchange_strong(known, fresh.get())) known = fresh.release();
      return *known;
    }
    std::optional<MemcachedClient> given;
    std::atomic<const MemcachedClient*> found{nullptr};
  };
  std::shared_ptr<Source> source_;
};

}  // namespace memcachedlock::detail
