// with_lock in a request, for data that only the lock protects. guide/locks.md explains the
// settings.
#include <chrono>
#include <cstdio>
#include <functional>
#include <string>

#include "memcachedlock/memcachedlock.hpp"

using namespace std::chrono_literals;

namespace {

std::string key_fn(int id) { return "invoices/" + std::to_string(id); }

void send_invoice(int id) { std::printf("invoice %d is sent\n", id); }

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
    return 500;  // the invoice was sent, but perhaps by another holder too
  } catch (const memcachedlock::Error& error) {
    std::fprintf(stderr, "%s\n", error.what());
    return 503;  // memcached is away, or set up wrongly; nothing was sent
  }
}

}  // namespace

int main() {
  const auto client = memcachedlock::MemcachedClient::from_environment();  // default timeouts
  const memcachedlock::LockOptions limits{
      .timeout = 10s,     // a dead holder keeps its key for this long
      .renew = true,      // a living one keeps it while it works,
      .max_wait = 200ms,  // and other requests give up
      .max_hold = 60s,    // a holder that hangs loses it after all
      .max_pending = 8};
  const auto send = memcachedlock::with_lock(client, key_fn, send_invoice, limits);
  std::printf("a free key: %d\n", handle(send, 1));

  memcachedlock::Lock other(client, key_fn(2));  // as another request would
  other.lock();
  std::printf("a busy key: %d\n", handle(send, 2));

  const memcachedlock::MemcachedClient absent("/nonexistent/socket");
  std::printf("no memcached: %d\n",
              handle(memcachedlock::with_lock(absent, key_fn, send_invoice, limits), 3));
}

// Prints:
// invoice 1 is sent
// a free key: 200
// a busy key: 429
// no memcached: 503
