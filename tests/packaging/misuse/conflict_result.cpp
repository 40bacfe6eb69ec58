#include "memcachedlock/memcachedlock.hpp"
bool is_busy(int code) { return code == 5; }
int main() {
  memcachedlock::with_zlock<memcachedlock::ConflictResult<is_busy>>("key", [] {})();
}
