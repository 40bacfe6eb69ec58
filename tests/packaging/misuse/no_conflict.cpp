#include <memcachedlock/with_lock.hpp>
int main() {
  memcachedlock::with_zlock("key", [] {})();
}
