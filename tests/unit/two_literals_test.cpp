// No call takes two literals in braces for one text. The compiler runs these tests.
#include <stop_token>

#include "memcachedlock/memcachedlock.hpp"
#include "support/takes_text.hpp"

namespace mcl = memcachedlock;

namespace two_literals_test {

struct Conflict {};
extern const mcl::MemcachedClient client;
extern const mcl::LockSet set;
extern const mcl::Lease lease;
extern const mcl::Key key;
void work(std::stop_token);

TAKES_ONE_TEXT(mcl::Lock, (client, ), ());
TAKES_ONE_TEXT(mcl::Lock, (client, ), (, {.renew = true}));
TAKES_ONE_TEXT(mcl::RLock, (client, ), ());
TAKES_ONE_TEXT(mcl::ZLock<Conflict>, (client, ), ());
TAKES_ONE_TEXT(mcl::MajorityLock, (client, ), ());
TAKES_ONE_TEXT(mcl::LockSet, (client, {), (}));
TAKES_ONE_TEXT(mcl::LockedWorker, (client, ), (, work));
TAKES_ONE_TEXT(mcl::MemcachedClient, (), ());
TAKES_ONE_TEXT(client.server_of, (), ());
TAKES_ONE_TEXT(client.server_of, ("key", ), ());
TAKES_ONE_TEXT(mcl::inspect, (client, ), ());
TAKES_ONE_TEXT(mcl::inspect, (client, "key", ), ());
TAKES_ONE_TEXT(mcl::move_servers, (client, ), ());
TAKES_ONE_TEXT(mcl::parse_servers, (), ());
TAKES_ONE_TEXT(mcl::OwnerId::named, (), ());
TAKES_ONE_TEXT(set.fencing_token, (), ());
TAKES_ONE_TEXT(lease.fencing_token, (), ());
TAKES_ONE_TEXT(mcl::Key, (), (, "", "key"));
TAKES_ONE_TEXT(mcl::Key, ("", ), (, "key"));
TAKES_ONE_TEXT(mcl::Key, ("", "", ), ());
TAKES_ONE_TEXT(key.copy, (), (, 1));
TAKES_ONE_TEXT(mcl::Key::from_item, (), (, "item"));
TAKES_ONE_TEXT(mcl::Key::from_item, ("", ), ());
TAKES_ONE_TEXT(mcl::Key::server_item, (), ());
TAKES_ONE_TEXT(mcl::Key::epoch_item, (), ());

}  // namespace two_literals_test
