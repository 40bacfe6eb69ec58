// Server: which connection may use a CAS id, or write a memo.
#include "server/server.hpp"

#include <gtest/gtest.h>

#include "cluster/cluster.hpp"
#include "server/markers.hpp"
#include "server/metadata_store.hpp"
#include "server/request_scopes.hpp"
#include "support/local_server.hpp"
#include "support/patient_client.hpp"

namespace memcachedlock::detail {
namespace {

// Fault: a request ends before its new connection is opened. Later the server restarts, and another
// record gets a CAS id from before. Promise: that connection does not remove the record.
TEST(CasIds, AreNotUsedOverAConnectionThatOpensLater) {
  LocalServer memcached;
  const ServerAddress address = parse_servers(memcached.address()).front();
  const ClientOptions options{.connect_timeout = patience, .operation_timeout = patience};
  const Key key(options.prefix, {}, "key");
  const auto store = [&] { memcached.ask("set " + key.item() + " 0 0 1\r\nx"); };
  Server reader(address, options);
  Server remover(address, options);
  store();
  ASSERT_EQ(remover.records().compare_and_delete(key, reader.records().read(key).lock->cas),
            CasResult::changed);
  const Cas before = reader.records().read(key).lock->cas;

  memcached.stop();
  memcached.start();
  store();
  ASSERT_EQ(reader.records().read(key).lock->cas.id, before.id);
  EXPECT_EQ(remover.records().compare_and_delete(key, before), CasResult::changed);
  EXPECT_EQ(memcached.get(key.item()), "x");
}

TEST(SkippedServer, DoesNotNestItsOwnErrors) {
  LocalServer memcached;
  memcached.pause();
  const MemcachedClient client(memcached.address());
  Server& server = Cluster::of(client).server_at(client.servers().front());
  const CallerScope scope(CallerKind::fail_open);
  const auto error_after = [&](const std::string& cause) -> std::string {
    server.breaker().open(CircuitBreaker::State::silent, Unavailable(cause), Clock::now(),
                          CallerKind::fail_open);
    try {
      server.sender().throw_if_skipped({});
    } catch (const Unavailable& error) {
      return error.what();
    }
    return {};
  };
  EXPECT_EQ(error_after(error_after("timeout")),
            "memcachedlock: " + memcached.address() + " has not responded recently: timeout");
  const std::string prefix = memcached.address() + " has not responded recently: ";
  EXPECT_EQ(error_after('"' + prefix + '"'), "memcachedlock: " + prefix + '"' + prefix + '"');
}

// Fault: the idle connection still leads to the start before. Promise: the second try writes.
TEST(Memos, AreWrittenAfterAClosedConnection) {
  LocalServer memcached;
  const ServerAddress address = parse_servers(memcached.address()).front();
  const ClientOptions options{.connect_timeout = patience, .operation_timeout = patience};
  Server writer(address, options);
  (void)read_metadata(writer, "key");
  memcached.stop();
  memcached.start();
  Server other(address, options);
  EXPECT_TRUE(
      write_granted_marker(writer, "key",
                           {.cache_generation = {read_metadata(other, "key").incarnation, 7},
                            .needs_granted_marker = true}));
  EXPECT_EQ(memcached.get("memcachedlock:^granted"), " 0000000000000007");
}

}  // namespace
}  // namespace memcachedlock::detail
