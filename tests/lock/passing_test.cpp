// Each way to pass an argument, with each way to return a key, for each wrapper. The address
// sanitizer sees a key that is read too late.
#include <gtest/gtest.h>

#include <map>
#include <memory>

#include "memcachedlock/memcachedlock.hpp"
#include "support/contains.hpp"
#include "support/local_server.hpp"
#include "support/lock_types.hpp"
#include "support/patient_client.hpp"

namespace passing_test {
namespace {

namespace mcl = memcachedlock;

constexpr char path[] = "customers/4711/invoices/17";  // too long for a string's own buffer

struct Site {
  [[nodiscard]] std::string_view key(const std::string& page) const { return page; }
};

template <class Result>
Result key_as(Site* /*site*/, const std::string& page) {
  if constexpr (std::is_pointer_v<Result>) {
    return page.c_str();
  } else if constexpr (std::is_reference_v<Result>) {
    return page;
  } else {
    return {page};
  }
}

class Passing : public testing::Test {
 protected:
  template <class Wrapper>
  void pass_all(const Wrapper& wrapper) {
    std::string variable = path;
    EXPECT_TRUE(wrapper(&site, path) && wrapper(&site, variable) &&
                wrapper(&site, std::string(path)));
  }
  template <class KeyFn>
  void wrap_by_all(KeyFn key_fn) {
    pass_all(mcl::with_lock(client, key_fn, is_locked));
    pass_all(mcl::with_rlock(client, key_fn, is_locked));
    pass_all(mcl::with_zlock<Conflict>(client, key_fn, is_locked));
    if constexpr (mcl::detail::OneKeyFunction<KeyFn, Site*, std::string>)
      pass_all(mcl::with_lockable(make_lock, key_fn, is_locked));
  }
  /// Returns how often with_zlock runs a function that always conflicts.
  template <class Parameter, class Argument>
  int runs_with(Argument&& argument) {
    int runs = 0;
    const auto write = [&](Parameter /*value*/) {  // NOLINT(*-unnecessary-value-param)
      ++runs;
      throw Conflict();
    };
    EXPECT_THROW(mcl::with_zlock<Conflict>(client, "key", write)(std::forward<Argument>(argument)),
                 Conflict);
    return runs;
  }

  LocalServer server;
  const mcl::MemcachedClient client = patient_client(server.address());
  Site site;
  const std::function<mcl::Lock(const std::string&)> make_lock = [this](const std::string& key) {
    return mcl::Lock(client, key);
  };
  const std::function<bool(Site*, std::string)> is_locked = [this](Site*, const std::string& page) {
    return page == path && !make_lock(page).try_lock();
  };
};

TEST_F(Passing, LocksTheKeyOfEachKindOfResult) {
  wrap_by_all(key_as<std::string>);
  wrap_by_all(key_as<const std::string&>);
  wrap_by_all(key_as<const char*>);
  wrap_by_all(key_as<std::string_view>);
  wrap_by_all(key_as<std::optional<std::string_view>>);
  wrap_by_all(key_as<std::vector<std::string_view>>);
}

TEST_F(Passing, LocksTheKeyOfEachKindOfKeyFunction) {
  const std::function erased = key_as<std::string_view>;
  wrap_by_all(std::cref(erased));
  wrap_by_all(&Site::key);
  const auto by_member = mcl::with_lock(
      client, &Site::key,
      [&](const auto& /*site*/, const char* page) { return is_locked(&site, page); });
  EXPECT_TRUE(by_member(site, path) && by_member(std::ref(site), path) &&
              by_member(std::make_shared<Site>(), path));
}

TEST_F(Passing, RunsOnceIfAContainerCannotBeCopied) {
  using Owned = std::vector<std::unique_ptr<int>>;
  using Nested = std::optional<std::map<int, Owned>>;
  EXPECT_EQ(runs_with<Owned>(Owned()), 1);
  EXPECT_EQ(runs_with<Owned&&>(Owned()), 1);
  EXPECT_EQ(runs_with<Nested>(Nested()), 1);
  EXPECT_EQ(runs_with<const Owned&>(Owned()), 3);
  EXPECT_EQ(runs_with<std::vector<int>&&>(std::vector<int>()), 3);
  struct Cloned : Owned {
    Cloned() = default;
    Cloned(const Cloned& other) : Owned(other.size()) {}
  };
  EXPECT_EQ(runs_with<Cloned>(Cloned()), 3);
}

TEST_F(Passing, RunsOnceIfAMemberOfATupleCannotBeCopied) {
  using Owned = std::vector<std::unique_ptr<int>>;
  using Many = std::array<Owned, 300>;
  using Row = std::tuple<int, Owned>;
  EXPECT_EQ(runs_with<Many>(Many()), 1);
  EXPECT_EQ(runs_with<Row>(Row()), 1);
}

TEST_F(Passing, RunsAgainIfABoundMemberOnlyReads) {
  struct Order {
    std::vector<std::unique_ptr<int>> items;
  };
  struct Shop {
    void save(const Order& /*order*/) {
      if (++runs % 3 != 0) throw Conflict();
    }
    int runs = 0;
  } shop;
  const auto save = std::bind_front(&Shop::save, &shop);
  mcl::with_zlock<Conflict>(client, "key", save)(Order());
  mcl::with_zlock<Conflict>(client, "key", std::ref(save))(Order());
  EXPECT_EQ(shop.runs, 6);
}

struct Job {
  explicit(false) Job(std::vector<std::unique_ptr<int>> given) : parts(std::move(given)) {}
  std::vector<std::unique_ptr<int>> parts;
};
template <class Store>
struct Count {
  std::size_t operator()(const Job& job) const { return job.parts.size(); }
};

TEST_F(Passing, MovesIntoAConversionAndTakesNoOtherTemplateForABinder) {
  using Parts = std::vector<std::unique_ptr<int>>;
  const Count<std::mutex> count;
  EXPECT_EQ(mcl::with_zlock<Conflict>(client, "key", count)(Job(Parts(2))), 2U);
  EXPECT_EQ(mcl::with_zlock<Conflict>(client, "key", std::ref(count))(Parts(3)), 3U);
}

TEST_F(Passing, SaysWhyThereIsNoRetry) {
  const auto said = std::make_shared<std::string>();
  const auto note = [said](mcl::WarningKind kind, std::string_view line) {
    if (kind == mcl::WarningKind::no_retry) *said = line;
  };
  const mcl::MemcachedClient observed(
      server.address(), {.restart_window = test_window,
                         .observer = std::make_shared<mcl::WarningObserver>(nullptr, note)});
  const auto write =
      mcl::with_zlock<Conflict>(observed, "key", [](auto&& /*any*/) { throw Conflict(); });
  EXPECT_THROW(write(1), Conflict);
  EXPECT_EQ(*said, "");
  EXPECT_THROW(write(std::make_unique<int>()), Conflict);
  EXPECT_TRUE(contains(*said, "cannot be copied"));
  EXPECT_THROW(write(static_cast<std::exception&&>(std::bad_alloc())), Conflict);
  EXPECT_TRUE(contains(*said, "would slice"));
}

/// The program's own functions have names that the library uses too.
namespace shop {
struct Id {
  explicit(false) operator std::string() const { return path; }
};
void to_key(Id&& id) = delete;
void to_key(Id& id) = delete;
}  // namespace shop

TEST_F(Passing, CallsNoFunctionThatTheProgramHasForItsKeys) {
  wrap_by_all([](Site*, const std::string&) { return shop::Id(); });
  wrap_by_all([](Site*, const std::string&) { return std::optional(shop::Id()); });
  wrap_by_all([](Site*, const std::string&) { return std::vector<shop::Id>(1); });
}

TEST_F(Passing, CountsARepeatedKeyOnce) {
  const std::vector<std::string> keys(2 * mcl::LockSet::max_keys, path);
  EXPECT_TRUE(mcl::with_zlock<Conflict>(client, keys, is_locked)(&site, path));
}

TEST_F(Passing, RunsOnceIfACopyWouldBeSliced) {
  EXPECT_EQ(runs_with<std::exception&&>(std::exception()), 3);
  EXPECT_EQ(runs_with<std::exception&&>(static_cast<std::exception&&>(std::bad_alloc())), 1);
}

}  // namespace
}  // namespace passing_test
