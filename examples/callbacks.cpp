// Holds a lock across the callbacks of a server that has its own event loop.
#include <boost/asio/executor_work_guard.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/post.hpp>
#include <boost/asio/thread_pool.hpp>
#include <chrono>
#include <cstdio>
#include <exception>
#include <functional>
#include <memory>
#include <string>

#include "memcachedlock/asio.hpp"
#include "memcachedlock/memcachedlock.hpp"

using namespace std::chrono_literals;

namespace {

/// Receives an HTTP status.
using Callback = std::function<void(int)>;

/// Starts work without blocking, and calls the callback exactly once, from any thread, when the
/// commit has succeeded or failed. It must report errors through the callback instead of throwing.
using Work = std::function<void(const memcachedlock::Lease&, const Callback&)>;

int status_of(const std::exception_ptr& error) {
  try {
    std::rethrow_exception(error);
  } catch (const memcachedlock::RestartGuardTimeout&) {
    return 503;
  } catch (const memcachedlock::TimedOut&) {  // includes Overloaded
    return 429;
  } catch (const std::exception& other) {
    std::fprintf(stderr, "%s\n", other.what());
    return 503;
  }
}

/// Runs asynchronous work under a lock. Destroy it only after every request has its response.
class LockedRequests {
 public:
  explicit LockedRequests(const memcachedlock::MemcachedClient& client) : client_(client) {}

  /// Returns immediately. `work` and `respond` run on the pool's thread, so they must not block.
  /// The status is 500 if the lock was lost, in which case the work may have been committed.
  void handle(const std::string& key, const Work& work, const Callback& respond) {
    const auto lock = std::make_shared<memcachedlock::Lock>(client_, key, options_);
    memcachedlock::async_lock(pool_, *lock, [=, this](const std::exception_ptr& error) {
      if (error) return respond(status_of(error));
      work(lock->lease(), [=, this](int status) { release_and_respond(lock, status, respond); });
    });
  }

 private:
  void release_and_respond(const std::shared_ptr<memcachedlock::Lock>& lock, int status,
                           const Callback& respond) {
    // The handler captures `lock`, because the object must outlive the operation.
    memcachedlock::async_release(
        pool_, *lock,
        [lock, status, respond](const std::exception_ptr& error, memcachedlock::Release result) {
          respond(error || result == memcachedlock::Release::lost ? 500 : status);
        });
  }

  memcachedlock::MemcachedClient client_;
  // A waiter occupies no thread, so the wait timeout can be longer than with a guard.
  memcachedlock::LockOptions options_{.max_wait = 30s, .max_hold = 60s, .max_pending = 8};
  boost::asio::thread_pool pool_{1};
};

}  // namespace

int main() {
  boost::asio::io_context loop;  // stands in for the framework's loop, which need not use Asio
  int counter = 0;
  // Like an asynchronous database client, this reads in one callback and commits in a later one.
  const Work increment = [&](const memcachedlock::Lease& lease, const Callback& done) {
    post(loop, [&, lease, done] {
      post(loop, [&, lease, done, seen = counter] {
        if (!lease.owns_lock()) return done(500);
        counter = seen + 1;
        done(200);
      });
    });
  };

  constexpr int request_count = 8;
  int responses = 0;
  auto running = make_work_guard(loop);
  const Callback respond = [&](int status) {
    post(loop, [&, status] {
      if (status != 200) std::printf("status %d\n", status);
      if (++responses == request_count) running.reset();
    });
  };

  LockedRequests requests(memcachedlock::MemcachedClient::from_environment());
  for (int i = 0; i < request_count; ++i) requests.handle("counter", increment, respond);
  loop.run();
  std::printf("stored %d of %d updates\n", counter, request_count);
}

// Prints:
// stored 8 of 8 updates
