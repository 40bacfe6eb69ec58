// Throws LeaseLost for a wrapped function whose lock was lost.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <concepts>
#include <string>
#include <vector>

#include "memcachedlock/error.hpp"
#include "memcachedlock/fencing_token.hpp"
#include "memcachedlock/key.hpp"
#include "memcachedlock/lease.hpp"
#include "memcachedlock/lock_set.hpp"

namespace memcachedlock::detail {

/// Returns a short description of the keys for error messages.
inline std::string describe_keys(const std::vector<std::string>& keys) {
  return keys.size() == 1 ? keys.front()
                          : keys.front() + " and " + std::to_string(keys.size() - 1) + " more";
}

/// Throws LeaseLost for a wrapped function that has finished, but whose lease was lost while it
/// ran.
[[noreturn]] inline void throw_lease_lost(const std::string& key, const std::string& server,
                                          const FencingToken& token, const Lease& lease) {
  const Key name({}, {}, key);
  const std::string token_text =
      token == FencingToken::unsupported() ? "" : " (token " + token.to_string() + ")";
  throw LeaseLost(
      "the lease on \"" + name.text() + "\"" + token_text +
          " was lost before the work finished, so another holder may have run concurrently; " +
          loss_advice(lease) + lease_scope_suffix(lease),
      name.text(), server);
}

/// Throws LeaseLost for a lock whose release reported a loss. `lease` must have been obtained
/// before the release.
template <class AnyLock>
[[noreturn]] void throw_lease_lost(AnyLock& lock, const std::string& key, const Lease& lease) {
  if constexpr (std::derived_from<AnyLock, LockSet>) {
    const std::string& lost_key = lock.lost_keys().empty() ? key : lock.lost_keys().front();
    throw_lease_lost(lost_key, std::string(), lease.fencing_tokens()[lost_key], lease);
  } else {
    std::string server;
    if constexpr (requires { lock.server(); }) server = lock.server();
    const auto tokens = lease.fencing_tokens();  // a majority lock has three tokens
    throw_lease_lost(key, server, tokens.empty() ? FencingToken{} : tokens.begin()->second, lease);
  }
}

}  // namespace memcachedlock::detail
