// Different texts never name the same thing, whichever separators of our formats they have.
#include <utility>

#include "scenario.hpp"
#include "support/contains.hpp"
#include "support/message_of.hpp"

namespace texts_test {
namespace {

std::string draw_text() {
  std::string text;
  do {
    text += sim::one_of<std::string>({"a",
                                      "n:",
                                      "@",
                                      "@",
                                      "^",
                                      ":",
                                      "/",
                                      ";",
                                      "!",
                                      "-",
                                      "+",
                                      "?",
                                      "*",
                                      "=",
                                      ">",
                                      "#",
                                      "~",
                                      ",",
                                      "%",
                                      "%40",
                                      " ",
                                      "\r\n",
                                      "\x01",
                                      "\x02",
                                      "^1^",
                                      "server",
                                      std::string(1, '\0'),
                                      std::string(62, 'a')});
  } while (sim::chance(0.6));
  return text;
}

/// Returns two different texts with a common beginning. One may be the beginning of the other.
std::pair<std::string, std::string> draw_two_texts() {
  std::string one = draw_text();
  std::string other = one + draw_text();
  if (sim::chance(0.5)) one += draw_text();
  if (sim::chance(0.5)) one.swap(other);
  return one != other ? std::pair(one, other) : draw_two_texts();
}

class Texts : public testing::Test {
 protected:
  static constexpr int rounds = 100;

  /// It waits for a moment, because a waiter's entry may be taken for one of the holder's owner.
  bool other_process_enters(const std::string& key, const mcl::LockOptions& options,
                            const std::string& prefix = "memcachedlock:") {
    bool enters = false;
    sim::Process([&] {
      const mcl::MemcachedClient its(server.address(), {.prefix = prefix});
      enters = mcl::RLock(its, key, options).try_lock_for(20ms);
    }).join();
    return enters;
  }

  sim::Server server;
  const mcl::MemcachedClient client{server.address()};
};

TEST_F(Texts, NameDifferentOwners) {
  for (int round = 0; round < rounds; ++round) {
    const auto [one, other] = draw_two_texts();
    const std::string key = draw_text();
    mcl::RLock lock(client, key, {.owner = mcl::OwnerId::named(one), .note = other.substr(0, 200)});
    const std::lock_guard held(lock);
    EXPECT_FALSE(other_process_enters(key, {.owner = mcl::OwnerId::named(other)})) << other;
    EXPECT_TRUE(other_process_enters(key, {.owner = mcl::OwnerId::named(one)})) << one;
    EXPECT_EQ(mcl::inspect(client, key)->holders.at(0).note, other.substr(0, 200));
  }
}

TEST_F(Texts, OfOwnersAreShownAsTheyWereGiven) {
  mcl::RLock lock(client, "key", {.owner = mcl::OwnerId::named("worker@host1")});
  lock.lock();
  EXPECT_EQ(mcl::inspect(client, "key")->owner, "worker@host1");
  EXPECT_EQ(mcl::inspect(client, "key")->holders.at(0).host, sim::this_host().name);
}

TEST_F(Texts, NameDifferentKeysAndScopes) {
  for (int round = 0; round < rounds; ++round) {
    const auto [key, other_key] = draw_two_texts();
    const auto [scope, other_scope] = draw_two_texts();
    mcl::Lock lock(client, key, {.scope = scope});
    const std::lock_guard held(lock);
    EXPECT_FALSE(other_process_enters(key, {.scope = scope}));
    EXPECT_TRUE(other_process_enters(other_key, {.scope = scope}));
    EXPECT_TRUE(other_process_enters(key, {.scope = other_scope}));
    EXPECT_TRUE(other_process_enters((scope + '^').append(key), {}));
    EXPECT_TRUE(other_process_enters(scope.substr(1) + key, {.scope = scope.substr(0, 1)}) ||
                scope.size() == 1);
  }
}

TEST_F(Texts, AreQuotedUnchangedInErrorsAndWarnings) {
  const std::string text = "build memcachedlock: test";
  const auto check = [&](const std::string& message) {
    EXPECT_TRUE(contains(message, "(key \"" + text + "\") (scope \"" + text + "\")")) << message;
    EXPECT_EQ(message.rfind("memcachedlock: ", message.find('"')), 0U) << message;
  };
  mcl::Lock lock(client, text, {.scope = text});
  mcl::Lock fail_open(client, text, {.scope = text, .on_unavailable = mcl::OnUnavailable::proceed});
  mcl::Lock patient(client, text, {.scope = text, .on_unavailable = mcl::OnUnavailable::retry});
  server.stop();
  check(message_of<mcl::Unavailable>([&] { lock.lock(); }));
  check(message_of<mcl::Unavailable>([&] { (void)patient.try_lock_for(1s); }));
  check(std::exchange(sim::standard_error(), {}));
  const std::lock_guard unlocked(fail_open);
  check(std::exchange(sim::standard_error(), {}));
}

TEST_F(Texts, OfAnErrorGetOnePrefix) {
  const mcl::Error error("a memcachedlock: b");
  EXPECT_STREQ(error.what(), "memcachedlock: a memcachedlock: b");
  EXPECT_STREQ(mcl::Error(error.what()).what(), error.what());
}

TEST_F(Texts, NameDifferentPrefixes) {
  const auto is_allowed = [](const std::string& prefix) {
    return prefix.size() <= 64 &&
           std::ranges::all_of(prefix, [](char c) { return c > ' ' && c != '^'; });
  };
  for (int round = 0; round < rounds; ++round) {
    const auto [one, other] = draw_two_texts();
    const mcl::ClientOptions options{.prefix = one};
    if (!is_allowed(one)) {
      EXPECT_THROW((void)mcl::MemcachedClient(server.address(), options), mcl::InvalidOption);
    } else if (is_allowed(other)) {
      mcl::Lock lock(mcl::MemcachedClient(server.address(), options), draw_text());
      const std::lock_guard held(lock);
      EXPECT_FALSE(other_process_enters(lock.key(), {}, one));
      EXPECT_TRUE(other_process_enters(lock.key(), {}, other));
    }
  }
}

}  // namespace
}  // namespace texts_test
