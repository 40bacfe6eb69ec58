// The token column of the manual, for the tests of each database.
#pragma once

#include <gtest/gtest.h>

#include <fstream>
#include <functional>
#include <string>

#include "memcachedlock/memcachedlock.hpp"
#include "support/local_server.hpp"
#include "support/patient_client.hpp"

/// Returns the SQL statement of guarantees.md that begins with `start`.
inline std::string statement_of_manual(const std::string& start) {
  std::ifstream file(MEMCACHEDLOCK_GUIDE "/guarantees.md");
  std::string page;
  std::getline(file, page, '\0');
  const auto begin = page.find('\n' + start);
  return page.substr(begin, page.find(';', begin) - begin);
}

/// Checks that a token column refuses late writers, and no others. `update` runs the manual's
/// statement with a token, and returns whether it has changed the row.
inline void check_token_column(const std::function<bool(const std::string& token)>& update) {
  struct Conflict {};
  // The row has no token yet.
  EXPECT_FALSE(update(memcachedlock::FencingToken::not_held().to_string()));
  EXPECT_FALSE(update(memcachedlock::FencingToken::refused().to_string()));

  LocalServer server;
  const auto write = memcachedlock::with_zlock<Conflict>(
      patient_client(server.address()), "page", [&](const memcachedlock::Lease& lease) {
        const auto token = lease.fencing_token();
        EXPECT_TRUE(update(token.to_string())) << token.to_string() << " was refused";
        return token;
      });
  const auto earlier = write();
  const auto later = write();
  EXPECT_FALSE(update(earlier.to_string()));

  server.stop();
  EXPECT_EQ(write(), memcachedlock::FencingToken());
  EXPECT_FALSE(update(earlier.to_string())) << "the unlocked call has lowered the row's token";
  EXPECT_FALSE(update(memcachedlock::FencingToken::refused().to_string()));
  EXPECT_TRUE(update(later.to_string()));
}
