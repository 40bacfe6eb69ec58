// Server lists, and which of its servers is the home server of a key.
#include <gtest/gtest.h>

#include <cstdlib>
#include <random>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "support/message_of.hpp"

namespace mcl = memcachedlock;

namespace {

TEST(Servers, AreReadInEveryForm) {
  const auto servers = mcl::parse_servers(" b.example:1 , [::1]:2,a-b ,/tmp/m.sock,[fe80::1]");
  ASSERT_EQ(servers.size(), 5U);
  std::vector<std::string> texts;
  for (const auto& server : servers) texts.push_back(server.to_string());
  EXPECT_EQ(texts, (std::vector<std::string>{"/tmp/m.sock", "[::1]:2", "a-b:11211", "b.example:1",
                                             "[fe80::1]:11211"}));
}

TEST(Servers, KeepTheZoneOfAnIpv6Address) {
  for (const std::string zone : {"br-lan", "enP1s0", "eth0.5", "wg_0", "2"})
    EXPECT_EQ(mcl::parse_servers("[FE80::5%" + zone + "]:1").front().host, "fe80::5%" + zone);
  for (const char* const entry : {"[fe80::5%]", "[fe80::5%a%b]", "[fe80::5%a>b]", "[%a::]"})
    EXPECT_THROW((void)mcl::parse_servers(entry), mcl::InvalidServers) << entry;
}

TEST(Servers, AreReadAsPeopleWriteThem) {
  const auto clean = mcl::parse_servers("a:1,b:2,/tmp/s");
  for (const char* list : {"a:1 b:2 /tmp/s", "a:1; /tmp/s; b:2;", "/tmp/s\r\na:1\r\n\r\nb:2\r\n",
                           "a:1,\nb:2,\n/tmp/s,\n", "\"a:1,b:2,/tmp/s\"", "'/tmp/s' \"a:1\",'b:2'",
                           "\ufeffa:1,b:2,/tmp/s", "unix:///tmp/s memcached://a:1/ TCP://b:2"}) {
    EXPECT_EQ(mcl::parse_servers(list), clean) << list;
  }
  EXPECT_EQ(mcl::MemcachedClient("\"a:1 b:2 /tmp/s > c:3\"").servers(), clean);
}

TEST(Servers, HowAListIsWrittenChangesNoServer) {
  std::mt19937 random(1);
  const auto any = [&](const std::vector<std::string>& all) { return all[random() % all.size()]; };
  for (int round = 0; round < 2'000; ++round) {
    const std::string outer = any({"", "\""});
    std::string clean;
    std::string written = any({"", "\ufeff", " "}) + outer;
    for (auto left = 1 + random() % 5; left > 0; --left) {
      const std::string start = any({"host-", "10.0.0.1:", "[::1]:", "/run/a@b"});
      const bool is_path = start.front() == '/';
      const std::string entry = start + std::to_string(left);
      const std::string quote = any({"", "'"});
      clean += entry + (left > 1 ? "," : "");
      written += quote + (is_path ? any({"", "unix://"}) : any({"", "tcp://", "memcached://"}));
      written += entry + quote;
      written +=
          is_path ? any({",", "\n"}) : any({",", " , ", ",\r\n", "\n", " ", "\t", ";", "; "});
    }
    written += outer + any({"", "\r\n"});
    ASSERT_EQ(mcl::parse_servers(written), mcl::parse_servers(clean)) << written;
  }
}

TEST(Servers, OddPathsAndHostsKeepTheirMeaning) {
  for (const std::string path : {"/tmp/my dir/m 1", "/tmp/a;b", "/tmp/'a'", "/tmp/tcp://a"}) {
    EXPECT_EQ(mcl::parse_servers("h, " + path + " ").front().host, path);
  }
  for (const std::string host : {"0", "2130706433", "unix", "tcp"}) {
    EXPECT_EQ(mcl::parse_servers(host).front().host, host);
    EXPECT_EQ(mcl::parse_servers(host + ":1").front().host, host);
  }
}

TEST(Servers, ErrorsNameTheCause) {
  const std::vector<std::pair<std::string, std::string>> causes{
      {"a:1:2", "weight"},
      {"a:1=2", "weight"},
      {"a:1/?2", "weight"},
      {"[::1]:1:2", "weight"},
      {"a:1 2", "weight"},
      {"11211", "without a host"},
      {"::1", "needs brackets"},
      {"2001:db8:0:0:0:0:0:1", "needs brackets"},
      {R"(["a:1", "b:2"])", "JSON"},
      {R"(["[::1]:1"])", "JSON"},
      {"[a:1, b:2]", "array"},
      {"[a:1]", "only an IPv6 address"},
      {"tls://a:1", "scheme"},
      {"unix://m.sock", "absolute"},
      {"\"a:1,b:2", "quotation"},
      {"a:1 # main", "comment"},
      {"a:1 # ask ops@example.org", "comment"},
      {"('a', 1)", "tuple"},
      {"a:1#main", "comment"},
      {"${HOST}:1", "variable"},
      {"a:1|b:1", "commas"},
      {"--SERVER=a:1", "libmemcached"},
      {"MEMCACHEDLOCK_SERVERS=a:1", "repeats the name"},
      {"MEMCACHEDLOCK_SERVERS=1", "repeats the name"},
      {"MEMCACHEDLOCK_SERVERS: a:1", "repeats the name"},
      {"\xe2\x80\x9c"
       "a:1",
       "non-ASCII"},
      {"./m.sock", "absolute"},
      {"inet:a:1", "family"},
      {"unix:/m.sock", "family"},
      {",a", "empty"},
      {"a,,", "empty"},
      {";", "empty"}};
  for (const auto& one : causes) {
    const std::string message =
        message_of<mcl::InvalidServers>([&] { (void)mcl::parse_servers(one.first); });
    EXPECT_NE(message.find(one.second), std::string::npos) << one.first << ": " << message;
  }
}

TEST(Servers, ErrorsNameTheVariableIfTheListIsItsValue) {
  const auto names_it = [](const auto& make) {
    return message_of<mcl::InvalidServers>(make).starts_with(
        "memcachedlock: MEMCACHEDLOCK_SERVERS: server entry");
  };
  setenv("MEMCACHEDLOCK_SERVERS", "::1", 1);
  EXPECT_TRUE(names_it([] { (void)mcl::MemcachedClient::from_environment(); }));
  EXPECT_TRUE(names_it([] { (void)mcl::MemcachedClient(mcl::servers_from_environment()); }));
  EXPECT_FALSE(names_it([] { (void)mcl::MemcachedClient("::2"); }));
  unsetenv("MEMCACHEDLOCK_SERVERS");
}

// Clients parse the canonical list that the servers store.
TEST(Servers, TheCanonicalFormOfAnAcceptedListIsAccepted) {
  const std::vector<std::string> pieces{
      "",  "tcp://", "unix://", "--", "server", "memcachedlock_servers", "inet", "unix", "/", ":",
      "1", "[::1]",  ",",       " ",  "\""};
  std::mt19937 random(1);
  int accepted = 0;
  for (int round = 0; round < 10'000; ++round) {
    std::string list;
    for (auto left = 2 + random() % 4; left > 0; --left) list += pieces[random() % pieces.size()];
    std::vector<mcl::ServerAddress> servers;
    try {
      servers = mcl::parse_servers(list);
    } catch (const mcl::InvalidServers&) {
      continue;
    }
    ++accepted;
    std::string canonical;
    for (const auto& server : servers) canonical += server.to_string() + ",";
    ASSERT_EQ(mcl::parse_servers(canonical), servers) << list;
  }
  EXPECT_GT(accepted, 1'000);
}

TEST(Servers, AHugeListIsRefusedByAShortMessage) {
  const auto message = [](const std::string& list) {
    return message_of<mcl::InvalidServers>([&] { (void)mcl::MemcachedClient(list); });
  };
  const std::string digits(50'000, '1');
  for (const std::string& list : {digits, "h:" + digits, "/" + digits, "me@" + digits}) {
    EXPECT_LT(message(list).size(), 400U);
  }
  EXPECT_EQ(message(std::string(1'000'000, ',')),
            "memcachedlock: the server list is too long: 1000000 bytes, but the limit is 65536");
}

TEST(Servers, BadEntriesAreNamed) {
  for (const std::string entry : {"", "h:0", "h:70000", "h:", "h:1x", ":1", "[::1", "[::1]x",
                                  "[h]:1", "h!p:1", "h:1:2", "[]:1"}) {
    const std::string message = message_of<mcl::InvalidServers>(
        [&] { (void)mcl::MemcachedClient("127.0.0.1:1, " + entry + " ,127.0.0.1:2"); });
    EXPECT_NE(message.find('"' + entry + '"'), std::string::npos) << message;
  }
  EXPECT_THROW((void)mcl::MemcachedClient(""), mcl::InvalidServers);
  EXPECT_THROW((void)mcl::MemcachedClient("h,H:11211"), mcl::InvalidServers);
  EXPECT_THROW((void)mcl::MemcachedClient("/" + std::string(200, 'x')), mcl::InvalidServers);
}

TEST(Servers, ALoginIsShownInNoMessage) {
  for (const std::string list : {"me:secret@h:1", "a, me:secret@h", "me:se,cret@h:1,b",
                                 "me:se@cret@h:1", "/tmp/a@b,me:secret@h", "me:se cret;cret@h",
                                 "/tmp/a\nme:secret@h", "'memcached://me:secret@h:1'"}) {
    const std::string message =
        message_of<mcl::InvalidServers>([&] { (void)mcl::parse_servers(list); });
    EXPECT_EQ(message.find("cret"), std::string::npos) << message;
    EXPECT_NE(message.find("sasl_user"), std::string::npos) << message;
    EXPECT_NE(message.find("@h"), std::string::npos) << message;
  }
  EXPECT_EQ(mcl::parse_servers("/tmp/a@b").front().host, "/tmp/a@b");
}

TEST(Servers, InvisibleBytesAreShown) {
  const std::string message =
      message_of<mcl::InvalidServers>([&] { (void)mcl::parse_servers("127.0.0.1\u200b:1"); });
  EXPECT_NE(message.find("\"127.0.0.1\\xe2\\x80\\x8b:1\""), std::string::npos) << message;
}

TEST(Servers, TheOrderOfTheListChangesNoRoute) {
  const mcl::MemcachedClient one("a:1,b:2,[::1]:3,/tmp/s");
  const mcl::MemcachedClient two("/tmp/s,[::1]:3,b:2,a:1");
  std::set<std::string> used;
  for (int i = 0; i < 200; ++i) {
    const std::string key = "key" + std::to_string(i);
    EXPECT_EQ(one.server_of(key), two.server_of(key));
    used.insert(one.server_of(key).to_string());
  }
  EXPECT_EQ(used.size(), 4U);
}

TEST(Servers, APasswordIsShownInNoMessageHoweverItIsWritten) {
  std::mt19937 random(1);
  const std::string_view marks = ":=?#@>/&![]";
  const std::vector<std::pair<std::string, std::string>> forms{
      {"me:", "@h:1"},         {"tcp://me:", "@h"},   {"h:1:me:", ""},
      {"[::1]:1:me:", ""},     {"h:1,password=", ""}, {"memcached://h?password=", "&user=me"},
      {"me@h:1?password=", ""}};
  for (int round = 0; round < 2'000; ++round) {
    const auto& [before, behind] = forms[random() % forms.size()];
    std::string list = before + "ZZ";
    for (auto left = random() % 4; left > 0; --left)
      (list += marks[random() % marks.size()]) += "ZZ";
    list += behind;
    const std::string message =
        message_of<mcl::InvalidServers>([&] { (void)mcl::MemcachedClient(list); });
    ASSERT_NE(message.find("server entry"), std::string::npos) << list << ": " << message;
    ASSERT_EQ(message.find("ZZ"), std::string::npos) << list << ": " << message;
  }
}

}  // namespace
