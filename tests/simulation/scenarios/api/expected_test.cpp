// A ZLock matches the error of a returned std::expected as it would match a thrown one.
#include <expected>
#include <memory>
#include <tuple>

#include "scenario.hpp"

namespace expected_test {
namespace {

struct Conflict {
  int code = 0;
};
struct DerivedConflict : Conflict {};
struct ConvertibleToConflict {
  explicit(false) operator Conflict() const { return {}; }
};
bool is_deadlock(const Conflict& conflict) { return conflict.code == 1213; }
using Deadlock = mcl::ConflictIf<Conflict, is_deadlock>;

class ExpectedConflict : public testing::Test {
 protected:
  template <class Conflicts, class E>
  int attempts_with(E error) {
    int attempts = 0;
    const auto fail = [&]() -> std::expected<void, E> {
      ++attempts;
      return std::unexpected(error);
    };
    EXPECT_FALSE(mcl::with_zlock<Conflicts>(client, "key", fail)().has_value());
    return attempts;
  }

  sim::Server server;
  const mcl::MemcachedClient client{server.address()};
};

TEST_F(ExpectedConflict, MatchesLikeACatchClause) {
  EXPECT_EQ(attempts_with<Conflict>(Conflict{}), 3);
  EXPECT_EQ(attempts_with<Conflict>(DerivedConflict{}), 3);
  EXPECT_EQ(attempts_with<DerivedConflict>(Conflict{}), 1);
  EXPECT_EQ(attempts_with<Conflict>(ConvertibleToConflict{}), 1);
  EXPECT_EQ(attempts_with<long>(1), 1);
  DerivedConflict pointee;
  EXPECT_EQ(attempts_with<const Conflict*>(&pointee), 3);
}

TEST_F(ExpectedConflict, AppliesPredicatesAndLists) {
  EXPECT_EQ(attempts_with<Deadlock>(Conflict{1213}), 3);
  EXPECT_EQ(attempts_with<Deadlock>(Conflict{1062}), 1);
  using Nested = mcl::AnyOf<int, mcl::AnyOf<std::exception, Deadlock>>;
  EXPECT_EQ(attempts_with<Nested>(DerivedConflict{{1213}}), 3);
  EXPECT_EQ(attempts_with<Nested>(DerivedConflict{{1062}}), 1);
}

TEST_F(ExpectedConflict, ReturnsTheFirstValueOrTheLastConflict) {
  using Result = std::expected<std::unique_ptr<int>, Conflict>;
  mcl::ZLock<Conflict> lock(client, "key");
  int attempts = 0;
  const auto succeed_from = [&](int first_success) {
    attempts = 0;
    return lock.run([&](const mcl::Lease& /*lease*/, bool /*is_last*/) -> Result {
      if (++attempts < first_success) return std::unexpected(Conflict{attempts});
      return std::make_unique<int>(attempts);
    });
  };
  EXPECT_EQ(*succeed_from(2).value(), 2);
  EXPECT_EQ(succeed_from(4).error().code, 3);
}

TEST_F(ExpectedConflict, MayBeConstAndMoveOnly) {
  using Result = const std::expected<std::unique_ptr<int>, Conflict>;
  int attempts = 0;
  const auto fail = [&]() -> Result { return std::unexpected(Conflict{++attempts}); };
  EXPECT_EQ(mcl::with_zlock<Conflict>(client, "key", fail)().error().code, 3);
}

TEST_F(ExpectedConflict, IsRejectedInAnOuterTransaction) {
  const mcl::ZLockOptions outside{.transaction = mcl::Transaction::outside};
  const auto may_conflict = [] { return std::expected<int, Conflict>(1); };
  EXPECT_THROW(std::ignore = mcl::with_zlock<Conflict>(client, "key", may_conflict, outside)(),
               mcl::InvalidOption);
  const auto cannot_conflict = [] { return std::expected<int, int>(1); };
  EXPECT_EQ(mcl::with_zlock<Conflict>(client, "key", cannot_conflict, outside)(), 1);
}

TEST_F(ExpectedConflict, DoesNotRepeatATransactionThatHasCommitted) {
  struct Commits {
    explicit Commits(int& commit_count) : count(commit_count) {}
    void commit() { ++count; }
    static void abort() {}
    int& count;
  };
  using Transaction = mcl::LockedTransaction<Commits, Conflict>;
  int commits = 0;
  const auto result = mcl::run_transaction<Transaction>(commits, [](Transaction& transaction) {
    transaction.commit();
    return std::expected<int, Conflict>(std::unexpect);
  });
  EXPECT_FALSE(result.has_value());
  EXPECT_EQ(commits, 1);
}

}  // namespace
}  // namespace expected_test
