// with_zlock retries a conflict that a function returns in std::expected. One catch clause handles
// all errors of the lock itself.
#include <expected>
#include <print>
#include <string>

#include "memcachedlock/memcachedlock.hpp"

namespace {

enum class StoreError { stale, not_found };
bool is_stale(StoreError error) { return error == StoreError::stale; }

int http_status(const memcachedlock::Error& error) {
  switch (error.code()) {
    case memcachedlock::ErrorCode::overloaded:
      return 429;
    case memcachedlock::ErrorCode::timed_out:
    case memcachedlock::ErrorCode::restart_guard_timeout:
      return 503;
    default:
      return 500;
  }
}

}  // namespace

int main() {
  int attempts = 0;
  const auto key_fn = [](const std::string& page) { return "pages/" + page; };
  const auto add_hit = [&](const std::string& page) -> std::expected<int, StoreError> {
    if (page != "home") return std::unexpected(StoreError::not_found);
    if (++attempts == 1) return std::unexpected(StoreError::stale);  // another writer was faster
    return 200;
  };
  using Stale = memcachedlock::ConflictIf<StoreError, is_stale>;
  const auto count_hit = memcachedlock::with_zlock<Stale>(key_fn, add_hit);

  for (const std::string page : {"home", "missing"}) {
    try {
      std::println("{}: {}", page, count_hit(page).value_or(404));
    } catch (const memcachedlock::Error& error) {
      std::println("{}: {} ({})", page, http_status(error), error.code());
    }
  }
  std::println("{} attempts for home", attempts);
}

// Prints:
// home: 200
// missing: 404
// 2 attempts for home
