// Which client a wrapped function uses.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <atomic>
#include <memory>
#include <optional>
#include <utility>

#include "memcachedlock/client.hpp"

namespace memcachedlock::detail {

/// Does nothing. If the application forgets to link the library, the linker reports this function
/// as undefined, so its name tells the user what to do.
MEMCACHEDLOCK_EXPORT void
link_memcachedlock_or_include_implementation_hpp_in_one_source_file() noexcept;

/// Supplies the client for a wrapped callable and its copies. In order of preference, that is the
/// client passed to the constructor, the one from set_default_client(), or one that is created from
/// the environment on first use. Thread-safe.
class ClientSource {
 public:
  explicit ClientSource(std::optional<MemcachedClient> client)
      : state_(std::make_shared<SharedState>()) {
    link_memcachedlock_or_include_implementation_hpp_in_one_source_file();
    state_->explicit_client = std::move(client);
  }
  // There are deliberately no move operations, so that a moved-from wrapper can still be called.
  ClientSource(const ClientSource&) = default;
  ClientSource& operator=(const ClientSource&) = default;
  ~ClientSource() = default;
  [[nodiscard]] MemcachedClient current() const {
    if (state_->explicit_client) return *state_->explicit_client;
    const auto process_wide_client = default_client();
    return process_wide_client ? *process_wide_client : state_->from_environment();
  }

 private:
  struct SharedState {
    SharedState() = default;
    SharedState(const SharedState&) = delete;
    SharedState& operator=(const SharedState&) = delete;
    ~SharedState() { delete environment_client.load(); }
    const MemcachedClient& from_environment() {
      const MemcachedClient* cached_client = environment_client.load();
      if (cached_client != nullptr) return *cached_client;
      auto new_client = std::make_unique<MemcachedClient>(MemcachedClient::from_environment());
      if (environment_client.compare_exchange_strong(cached_client, new_client.get()))
        cached_client = new_client.release();
      return *cached_client;
    }
    std::optional<MemcachedClient> explicit_client;
    std::atomic<const MemcachedClient*> environment_client{nullptr};
  };
  std::shared_ptr<SharedState> state_;
};

}  // namespace memcachedlock::detail
