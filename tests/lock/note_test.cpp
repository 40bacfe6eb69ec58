// LockOptions::note: any text reaches inspect(), and belongs to the acquire that gave it.
#include <gtest/gtest.h>
#include <unistd.h>

#include <random>
#include <string>

#include "memcachedlock/memcachedlock.hpp"
#include "support/local_server.hpp"
#include "support/patient_client.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace note_test {
namespace {

class HolderNote : public testing::Test {
 protected:
  LocalServer server;
  const mcl::MemcachedClient client = patient_client(server.address());
};

TEST_F(HolderNote, MayHaveAnyBytes) {
  std::mt19937 random(1);  // NOLINT(cert-*): the same cases in each run
  const std::string awkward("/;:!@% ^\0\x01\x02\r\n\xff", 14);
  for (std::size_t size = 0; size <= 200; size += 4) {
    std::string note(size, ' ');
    for (char& byte : note) byte = awkward[random() % awkward.size()];
    const std::string key = size % 8 == 0 ? "plain" : "a key/with;a digest";
    mcl::Lock lock(client, key, {.timeout = 1h, .note = note});
    lock.lock();
    const mcl::Participant holder = mcl::inspect(client, key).value().holders.at(0);
    EXPECT_EQ(holder.note, note);
    EXPECT_EQ(holder.pid, getpid());
    EXPECT_EQ(holder.thread, gettid());
    if (size < 8) {
      EXPECT_TRUE(eventually([&] {
        const auto all = mcl::list_locks(client, client.servers().front());
        return all.size() == 1 && all.front().key == key;
      }));
    }
    EXPECT_EQ(lock.release(), mcl::Release::released);
  }
}

TEST_F(HolderNote, HasALimit) {
  EXPECT_THROW((void)mcl::Lock(client, "key", {.note = std::string(201, 'x')}), mcl::InvalidOption);
}

}  // namespace
}  // namespace note_test
