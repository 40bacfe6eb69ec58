// with_lock in a request, with and without a fence. guide/locks.md explains the settings.
#include <chrono>
#include <cstdio>
#include <functional>
#include <map>
#include <string>

#include "memcachedlock/memcachedlock.hpp"

using namespace std::chrono_literals;

namespace {

std::string key_fn(int id) { return "invoices/" + std::to_string(id); }

void send_invoice(int id) { std::printf("invoice %d is sent\n", id); }

std::string order_key(int id) { return "orders/" + std::to_string(id); }

/// Simulates a store that checks fencing tokens. postgres.cpp does this with fence().
void save_order(const memcachedlock::Lease& lease, int id) {
  static std::map<int, memcachedlock::FencingToken> highest_token;
  const bool is_stale = lease.fencing_token() < highest_token[id];
  if (!is_stale) highest_token[id] = lease.fencing_token();
  std::printf("order %d is %s\n", id, is_stale ? "rejected" : "saved");
}

/// Returns an HTTP status.
int handle(const std::function<void(int)>& send, int id) {
  try {
    send(id);
    return 200;
  } catch (const memcachedlock::RestartGuardTimeout&) {
    return 503;  // memcached was restarted or flushed; nothing was sent
  } catch (const memcachedlock::TimedOut&) {
    return 429;  // the key is contended; nothing was sent
  } catch (const memcachedlock::LeaseLost& error) {
    std::fprintf(stderr, "%s\n", error.what());
    return 500;  // the invoice was sent, but another holder may have sent it too
  } catch (const memcachedlock::Error& error) {
    std::fprintf(stderr, "%s\n", error.what());
    return 503;  // memcached is unreachable or misconfigured; nothing was sent
  }
}

}  // namespace

int main() {
  auto options = memcachedlock::options_from_environment();
  options.restart_window = 10s;  // the longest lease in use; a restart blocks locking for this long
  const memcachedlock::MemcachedClient client(memcachedlock::servers_from_environment(), options);
  const memcachedlock::LockOptions limits{
      .timeout = 10s,     // lease duration: how long a crashed holder blocks the key
      .renew = true,      // renew the lease while the function runs
      .max_wait = 200ms,  // wait timeout
      .max_hold = 60s,    // stop renewing if the function hangs
      .max_pending = 8};  // load shedding: calls per key in this process
  const auto send = memcachedlock::with_lock(client, key_fn, send_invoice, limits);
  std::printf("a free key: %d\n", handle(send, 1));

  memcachedlock::Lock other(client, key_fn(2));  // as another request would
  other.lock();
  std::printf("a busy key: %d\n", handle(send, 2));

  // Safe only because the store behind save_order() rejects writes with a stale fencing token.
  auto fenced = limits;
  fenced.restart_guard = memcachedlock::RestartGuard::pause;
  const auto save = memcachedlock::with_lock(client, order_key, save_order, fenced);
  std::printf("a fenced write: %d\n", handle(save, 1));

  const memcachedlock::MemcachedClient absent("/nonexistent/socket");
  std::printf("no memcached: %d\n",
              handle(memcachedlock::with_lock(absent, key_fn, send_invoice, limits), 3));
}

// Prints:
// invoice 1 is sent
// a free key: 200
// a busy key: 429
// order 1 is saved
// a fenced write: 200
// no memcached: 503
