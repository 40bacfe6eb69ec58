// run_transaction() with a program's own classes of transactions.
#include <gtest/gtest.h>

#include <stdexcept>

#include "memcachedlock/transaction.hpp"

namespace run_transaction_test {
namespace {

namespace mcl = memcachedlock;

/// The error of a database that tells conflicts by a code.
struct DatabaseError {
  bool is_conflict;
};

struct Plain {
  explicit Plain(int& /*connection*/) {}
  void commit() {}
  void abort() {}
  void abort_for_retry() {}
};

template <class Base>
struct ByCode : Base {
  using Base::Base;

  static bool handling_conflict() {
    try {
      throw;
    } catch (const DatabaseError& error) {
      return error.is_conflict;
    }
  }
};

/// Counts the attempts of a body that has two conflicts, and then another error.
template <class Transaction>
int attempts_of() {
  int connection = 0;
  int attempts = 0;
  const auto body = [&](Transaction&) { throw DatabaseError{++attempts < 3}; };
  EXPECT_THROW(mcl::run_transaction<Transaction>(connection, body), DatabaseError);
  return attempts;
}

TEST(RunTransaction, AsksADerivedClassWhatAConflictIs) {
  using Locked = mcl::LockedTransaction<Plain, std::range_error>;
  EXPECT_EQ(attempts_of<ByCode<Locked>>(), 3);
}

TEST(RunTransaction, TakesAClassWithTheFunctionsOfALockedTransaction) {
  EXPECT_EQ(attempts_of<ByCode<Plain>>(), 3);
}

}  // namespace
}  // namespace run_transaction_test
