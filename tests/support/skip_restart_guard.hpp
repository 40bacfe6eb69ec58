// Lets a new memcached grant majority locks at once.
#pragma once

#include <gtest/gtest.h>

#include <regex>
#include <string>

#include "memcachedlock/lock.hpp"
#include "support/local_server.hpp"
#include "support/patient_client.hpp"

/// Backdates the first use of `server`, which is part of the server list `all`.
inline void skip_restart_guard(const LocalServer& server, const std::string& all) {
  ASSERT_TRUE(memcachedlock::Lock(patient_client(all), "first").try_lock());
  std::string item = server.get("memcachedlock:^server");
  item = std::regex_replace(item, std::regex("^((\\S+ ){4})\\S+"), "$011");
  server.ask("set memcachedlock:^server 0 0 " + std::to_string(item.size()) + "\r\n" + item);
}
