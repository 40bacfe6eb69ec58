#include <memcachedlock/transaction.hpp>
struct Tx {
  explicit Tx(int /*database*/) {}
  void commit() {}
  void abort() {}
};
struct Conflict : std::exception {};
struct Work : memcachedlock::LockedTransaction<Tx, Conflict> {
  using LockedTransaction::LockedTransaction;
  static bool handling_conflict() { return true; }
};
int main() {
  int database = 0;
  memcachedlock::run_transaction<Work>(database, [](Work&) {});
}
