// No constructor or overloaded function takes two literals in braces for one text. The compiler
// runs these tests.
#include <stop_token>

#include "memcachedlock/memcachedlock.hpp"
#include "support/takes_text.hpp"

namespace mcl = memcachedlock;

namespace two_literals_test {

struct Conflict {};
extern const mcl::MemcachedClient client;
extern const mcl::Lease lease;
void work(std::stop_token);

TAKES_ONE_TEXT(mcl::Lock, (client, ), ());
TAKES_ONE_TEXT(mcl::Lock, (client, ), (, {.renew = true}));
TAKES_ONE_TEXT(mcl::RLock, (client, ), ());
TAKES_ONE_TEXT(mcl::ZLock<Conflict>, (client, ), ());
TAKES_ONE_TEXT(mcl::MajorityLock, (client, ), ());
TAKES_ONE_TEXT(mcl::LockSet, (client, {), (}));
TAKES_ONE_TEXT(mcl::LockedWorker, (client, ), (, work));
TAKES_ONE_TEXT(mcl::MemcachedClient, (), ());
TAKES_ONE_TEXT(lease.fencing_token, (), ());
TAKES_ONE_TEXT(mcl::Key, (), (, "", "key"));
TAKES_ONE_TEXT(mcl::Key, ("", ), (, "key"));
TAKES_ONE_TEXT(mcl::Key, ("", "", ), ());

}  // namespace two_literals_test
