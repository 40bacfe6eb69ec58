// For oldest_test.sh: a stackful coroutine of Boost 1.78 can't miss the error of an acquire. It
// gets no exception if it checks the result.
#include <boost/asio/io_context.hpp>
#include <boost/asio/spawn.hpp>
#include <memcachedlock/asio.hpp>
#include <memcachedlock/testing.hpp>

#undef NDEBUG
#include <cassert>

int main() {
  memcachedlock::testing::Server server;
  const memcachedlock::MemcachedClient client(server.address());
  boost::asio::io_context loop;
  bool has_ended = false;
  boost::asio::spawn(loop, [&](const boost::asio::yield_context& yield) {
    memcachedlock::Lock first(client, "first");
    const std::exception_ptr error = memcachedlock::async_lock(loop, first, yield);
    assert(!error && first.owns_lock());

    server.stop();
    memcachedlock::Lock second(client, "second");
    bool has_thrown = false;
    try {
      memcachedlock::async_lock(loop, second, yield);
    } catch (const memcachedlock::Unavailable&) {
      has_thrown = true;
    }
    assert(has_thrown);
    const auto checked = memcachedlock::async_lock(loop, second, yield);
    assert(checked && checked != nullptr);
    has_ended = true;
  });
  loop.run();
  assert(has_ended);
}
