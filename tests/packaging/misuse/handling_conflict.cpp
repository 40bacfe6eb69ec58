#include <memcachedlock/transaction.hpp>
struct Tx {
  explicit Tx(int /*database*/) {}
  void commit() {}
  void abort() {}
};
struct Conflict : std::exception {};
// This name hides that of the base class.
struct LockedTransaction : memcachedlock::LockedTransaction<Tx, Conflict> {
  using memcachedlock::LockedTransaction<Tx, Conflict>::LockedTransaction;
  static bool handling_conflict() { return true; }
};
int main() {
  int database = 0;
  memcachedlock::run_transaction<LockedTransaction>(database, [](LockedTransaction&) {});
}
