// A class whose write functions run under locks, and its tests, which need no memcached.
#include <gtest/gtest.h>

#include <functional>
#include <map>
#include <memcachedlock/memcachedlock.hpp>
#include <memcachedlock/testing.hpp>
#include <mutex>
#include <string>

namespace {

struct Conflict {};

/// Stands for a database with optimistic transactions.
class Store {
 public:
  int read(const std::string& page) {
    const std::scoped_lock guard(mutex_);
    return hits_[page];
  }
  void commit(const std::string& page, int seen, int hits) {
    const std::scoped_lock guard(mutex_);
    if (hits_[page] != seen) throw Conflict();
    hits_[page] = hits;
  }

 private:
  std::mutex mutex_;
  std::map<std::string, int> hits_;
};

class Pages {
 public:
  Pages(const memcachedlock::MemcachedClient& client, Store& store);
  Pages(const Pages&) = delete;  // a copy's wrappers would call the original
  Pages& operator=(const Pages&) = delete;

  int count(const std::string& page) { return count_(page); }
  bool try_reset(const std::string& page) { return reset_.try_call(page, 0); }

 private:
  int add_hit(const std::string& page);
  void set_hits(const std::string& page, int hits);
  Store& store_;
  memcachedlock::LockedFunction<int(const std::string&)> count_;
  memcachedlock::LockedFunction<void(const std::string&, int)> reset_;
};

using memcachedlock::with_zlock;
constexpr auto key_fn = [](const std::string& page, const auto&...) { return "pages/" + page; };

Pages::Pages(const memcachedlock::MemcachedClient& client, Store& store)
    : store_(store),
      count_(with_zlock<Conflict>(client, key_fn, std::bind_front(&Pages::add_hit, this))),
      reset_(with_zlock<Conflict>(client, key_fn, std::bind_front(&Pages::set_hits, this))) {}

int Pages::add_hit(const std::string& page) {
  const int hits = store_.read(page);
  store_.commit(page, hits, hits + 1);
  return hits + 1;
}

void Pages::set_hits(const std::string& page, int hits) {
  store_.commit(page, store_.read(page), hits);
}

struct PagesTest : testing::Test {
  memcachedlock::testing::Server server;
  const memcachedlock::MemcachedClient client{server.address()};
  Store store;
  Pages pages{client, store};
};

TEST_F(PagesTest, AreNotResetWhileAnotherProcessWrites) {
  EXPECT_EQ(pages.count("home"), 1);
  memcachedlock::RLock other(client, "pages/home", {.owner = memcachedlock::OwnerId::unique()});
  const std::scoped_lock held(other);
  EXPECT_FALSE(pages.try_reset("home"));
}

TEST_F(PagesTest, AreCountedWithoutMemcached) {
  server.stop();
  EXPECT_EQ(pages.count("home"), 1);
}

}  // namespace
