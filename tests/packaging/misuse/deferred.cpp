#include <memcachedlock/with_lock.hpp>
// This stand-in needs no Boost. lock/asio_yield_test.cpp checks the real types.
namespace boost::asio {
template <class Signature>
class deferred_async_operation {};
}  // namespace boost::asio
int main() {
  auto wrapped = memcachedlock::with_zlock<int>(
      "key", [] { return boost::asio::deferred_async_operation<void()>(); });
  wrapped();
}
