// An error names its real cause, whichever path reports it.
#include "scenario.hpp"
#include "support/contains.hpp"
#include "support/fault_proxy.hpp"
#include "support/lock_once.hpp"
#include "support/message_of.hpp"

namespace error_cause_test {
namespace {

template <class Error = mcl::Unavailable>
std::string error_of(const mcl::MemcachedClient& client) {
  return message_of<Error>([&] { lock_once(mcl::Lock(client, "key")); });
}

TEST(ErrorCause, IsTheConnectionLimitEvenIfAConnectionBecomesFree) {
  sim::Server server;
  server.host().lag = 10ms;
  for (sim::Time full_for = 5ms; full_for < 60ms; full_for += 10ms) {
    server.is_full = true;
    const std::jthread other_client([&] {
      sim::sleep(full_for);
      server.is_full = false;
    });
    EXPECT_TRUE(contains(error_of(mcl::MemcachedClient(server.address())), "connection limit"));
  }
}

TEST(ErrorCause, IsAWrongServiceIfItRejectsEveryCommand) {
  const sim::Server server;
  FaultProxy proxy(server.port());
  proxy.arm({.fault = FaultProxy::Fault::garbage, .text = "ERROR\r\n"});
  EXPECT_TRUE(contains(error_of<mcl::ServerError>(mcl::MemcachedClient(proxy.address())),
                       "does not respond like memcached"));
}

TEST(ErrorCause, OfAPausedPoolIsTheFailedConnection) {
  sim::Server server;
  const mcl::MemcachedClient client(server.address(), {.operation_timeout = 300ms});
  lock_once(mcl::Lock(client, "first"));
  (void)mcl::inspect(client, "first");  // The next read would otherwise include the deleted key.
  sim::sleep(50ms);
  server.is_full = true;
  server.after_command = [](std::string_view, std::string_view) { sim::sleep(100ms); };
  std::vector<std::string> errors;
  std::vector<std::jthread> threads;
  for (int count = 0; count < 6; ++count) {
    threads.emplace_back([&] {
      try {
        (void)mcl::inspect(client, "key");
      } catch (const mcl::Unavailable& error) {
        errors.emplace_back(error.what());
      }
    });
  }
  threads.clear();
  ASSERT_FALSE(errors.empty());
  EXPECT_TRUE(contains(errors.front(), "a new one has failed: it rejected a command"));
}

TEST(ErrorCause, OfASkippedServerIsTheFailureThatOpenedItsBreaker) {
  sim::Server server;
  mcl::MajorityLock lock(mcl::MemcachedClient(server.address()), "key");
  server.host().drops_syns = true;
  EXPECT_THROW(lock.lock(), mcl::Unavailable);
  const std::string error = message_of<mcl::Unavailable>([&] { lock.lock(); });
  EXPECT_TRUE(contains(error, "has not responded recently: " + server.address()));
  EXPECT_TRUE(contains(error, "on a new connection"));
}

}  // namespace
}  // namespace error_cause_test
