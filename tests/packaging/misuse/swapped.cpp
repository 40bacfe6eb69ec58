#include <memcachedlock/with_lock.hpp>
int main() {
  memcachedlock::with_lock([](int id) { return id; }, [](int) { return "key"; })(1);
}
