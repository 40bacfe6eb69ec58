// The library agrees with the test vectors of PROTOCOL.md.
#include <gtest/gtest.h>
#include <libmemcached-1.0/memcached.h>

#include <chrono>
#include <cstdint>
#include <fstream>
#include <ranges>
#include <string>
#include <string_view>
#include <vector>

#include "base/text.hpp"
#include "cluster/routing.hpp"
#include "rules/instant.hpp"
#include "wire/clock_reading.hpp"
#include "wire/record.hpp"
#include "wire/server_metadata.hpp"

namespace memcachedlock::detail::vectors_test {
namespace {

using std::chrono::milliseconds;
using Fields = std::vector<std::string>;

std::string unescaped(std::string_view text) {
  std::string bytes;
  while (!text.empty()) {
    const bool is_escape = text.starts_with("\\x");
    bytes += is_escape
                 ? static_cast<char>(parse_number<unsigned char, 16>(text.substr(2, 2)).value())
                 : text.front();
    text.remove_prefix(is_escape ? 4 : 1);
  }
  return bytes;
}

/// Returns the fields of each vector of this kind, without the kind itself.
std::vector<Fields> vectors_of(const std::string& kind) {
  std::vector<Fields> vectors;
  std::ifstream file(MEMCACHEDLOCK_VECTORS);
  for (std::string line; std::getline(file, line);) {
    if (!line.starts_with(kind + '|')) continue;
    Fields& fields = vectors.emplace_back();
    for (const auto field : std::views::split(line, '|') | std::views::drop(1))
      fields.push_back(unescaped(std::string_view(field)));
  }
  EXPECT_FALSE(vectors.empty()) << kind;
  return vectors;
}

TEST(Vectors, ItemNames) {
  for (const Fields& row : vectors_of("name")) {
    const Key key(row.at(0), row.at(1), row.at(2));
    EXPECT_EQ(replica_key(key, row.at(0), std::stoi(row.at(3))).item(), row.at(4));
  }
}

TEST(Vectors, ServerLists) {
  for (const Fields& row : vectors_of("list"))
    EXPECT_EQ(list_text(parse_servers(row.at(0))), row.at(1));
}

TEST(Vectors, Placement) {
  for (const Fields& row : vectors_of("hash")) {
    const std::string& text = row.at(0);
    EXPECT_EQ(memcached_generate_hash_value(text.data(), text.size(), MEMCACHED_HASH_DEFAULT),
              std::stoul(row.at(1)));
  }

  const ClientOptions options;
  RoutingCache routings(options);
  for (const Fields& row : vectors_of("place")) {
    const Routing& routing = routings.routing(row.at(0));
    const Key key(options.prefix, {}, row.at(1));
    for (const auto [rank, server] : row | std::views::drop(2) | std::views::enumerate) {
      const Key replica = replica_key(key, options.prefix, static_cast<int>(rank));
      EXPECT_EQ(routing.server_of(replica).name(), server) << replica.item();
    }
  }
}

TEST(Vectors, Replay) {
  for (const Fields& row : vectors_of("replay")) {
    const Record record = Record::parse(row.at(0)).value();
    EXPECT_EQ(record.holders(), std::stoul(row.at(1))) << row.at(0);
    EXPECT_EQ(record.encode(), row.at(2));
  }
  for (const Fields& row : vectors_of("malformed"))
    EXPECT_FALSE(Record::parse(row.at(0))) << row.at(0);
}

TEST(Vectors, Metadata) {
  for (const Fields& row : vectors_of("metadata")) {
    const ServerMetadata metadata{.id = std::stoull(row.at(1)),
                                  .fencing_epoch = std::stoull(row.at(2)),
                                  .max_lease = milliseconds(std::stoll(row.at(3))),
                                  .created_at = std::stoll(row.at(4)),
                                  .confirmed = row.at(5) == "1",
                                  .list = {.text = row.at(6), .self = row.at(7)}};
    EXPECT_EQ(metadata.encode(), row.at(0));
    EXPECT_EQ(ServerMetadata::parse(row.at(0)), metadata);
  }
}

TEST(Vectors, End) {
  for (const Fields& row : vectors_of("end")) {
    const ServerTime time{milliseconds(std::stoll(row.at(0)))};
    EXPECT_EQ(time.lease_end_time(milliseconds(std::stoll(row.at(1)))), std::stoll(row.at(2)));
  }
}

TEST(Vectors, FencingTokens) {
  for (const Fields& row : vectors_of("epoch")) {
    ClockReading reading{.time = std::stoll(row.at(0)), .pid = std::stoll(row.at(1))};
    reading.wall_received_at +=
        std::chrono::seconds(reading.time) + milliseconds(std::stoll(row.at(2)));
    EXPECT_EQ(reading.time_based_fencing_epoch(), std::stoull(row.at(3)));
  }

  FencingToken previous;
  for (const Fields& row : vectors_of("token")) {
    const FencingToken token{.epoch = std::stoull(row.at(0)), .sequence = std::stoull(row.at(1))};
    EXPECT_EQ(token.to_string(), row.at(2));
    EXPECT_GT(token, previous);
    previous = token;
  }
}

}  // namespace
}  // namespace memcachedlock::detail::vectors_test
