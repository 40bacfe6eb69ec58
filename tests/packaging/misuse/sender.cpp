#include <memcachedlock/zlock.hpp>
struct Sender {
  using sender_concept = void;
};
void run(memcachedlock::ZLock<int>& lock) {
  lock.run([] { return Sender(); });
}
