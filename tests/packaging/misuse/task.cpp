#include <memcachedlock/with_lock.hpp>
struct Task {  // like pplx::task
  void wait() const;
  int get() const;
  bool is_done() const;
};
int main() {
  auto wrapped = memcachedlock::with_lock("key", [] { return Task(); });
  return wrapped().get();
}
