// What the requests of a batch share, and how large a batch is.
#include "server/record_store.hpp"

#include <fmt/format.h>
#include <gtest/gtest.h>
#include <sys/socket.h>

#include <array>
#include <ranges>
#include <string>
#include <utility>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "net/cork.hpp"
#include "server/server.hpp"
#include "support/fault_proxy.hpp"
#include "support/local_server.hpp"
#include "support/patient_client.hpp"

namespace memcachedlock::detail {
namespace {

void shrink_send_buffers_to(int port) {
  constexpr int bytes = 4'096;
  for (int descriptor = 0; descriptor < 1'024; ++descriptor) {
    if (socket_endpoint(getpeername, descriptor).port == port)
      setsockopt(descriptor, SOL_SOCKET, SO_SNDBUF, &bytes, sizeof bytes);
  }
}

// A read may show an entry that a delayed write has stored after the `stats`.
TEST(Batch, CountsItsCheckForDropsOnlyForWritesThatAskForIt) {
  const LocalServer memcached;
  const ClientOptions options{.connect_timeout = patience, .operation_timeout = patience};
  Server server(parse_servers(memcached.address()).front(), options);
  const Key key(options.prefix, {}, "key");

  const std::array batch{RecordWrite{.key = &key, .checks_for_drops = true},
                         RecordWrite{.key = &key}};
  const std::vector<Snapshot> snapshots = server.records().write_and_read_all(batch);
  EXPECT_TRUE(snapshots.at(0).is_checked_for_drops);
  EXPECT_FALSE(snapshots.at(1).is_checked_for_drops);
}

// libmemcached would read the replies while it waits for room in the socket.
TEST(Batch, BypassesNothingIfItExceedsTheSendBuffer) {
  const LocalServer memcached;
  const ClientOptions options{.connect_timeout = patience, .operation_timeout = patience};
  Server server(parse_servers(memcached.address()).front(), options);
  const Key key(options.prefix, {}, std::string(200, 'k'));
  (void)memcached.ask("set " + key.item() + " 0 0 1\r\nx");
  const Cas cas = server.records().read(key).lock.value_or(Item{}).cas;
  shrink_send_buffers_to(memcached.port());

  bool was_sent = false;
  const std::vector<RecordWrite> batch(100, {.key = &key,
                                             .command = Command::remove_with_reply,
                                             .cas = cas,
                                             .may_be_stored = &was_sent,
                                             .checks_for_drops = true});
  const Snapshot large = server.records().write_and_read_all(batch).front();
  EXPECT_TRUE(large.lock);
  EXPECT_FALSE(was_sent || large.deletion || large.is_checked_for_drops);

  const Snapshot small = server.records().write_and_read(batch.front());
  EXPECT_EQ(small.deletion, CasResult::done);
  EXPECT_TRUE(was_sent && small.is_checked_for_drops);
}

TEST(Batch, OfAListingIsLargeOnlyIfItsItemsAreSmall) {
  const LocalServer memcached;
  const FaultProxy proxy(memcached.port());
  for (const auto& [name, bytes] : {std::pair{"small", 100UZ}, {"large", 2'000UZ}}) {
    for (int number = 0; number < 100; ++number) {
      (void)memcached.ask(fmt::format("set memcachedlock:{}{} 0 0 {}\r\n{}", name, number, bytes,
                                      std::string(bytes, 'x')));
    }
  }

  (void)list_locks(patient_client(proxy.address()), parse_servers(proxy.address()).front());
  const auto reads_of = [requests = proxy.requests()](const std::string& name) {
    return std::ranges::distance(std::views::split(requests, "gets memcachedlock:" + name)) - 1;
  };
  EXPECT_EQ(reads_of("small"), 1);
  EXPECT_EQ(reads_of("large"), 4);
}

}  // namespace
}  // namespace memcachedlock::detail
