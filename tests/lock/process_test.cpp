// Processes that write one file through with_lock(), and servers that ask for a login.
#include <gtest/gtest.h>
#include <unistd.h>

#include <cstdlib>
#include <fstream>

#include "faults/has_sasl.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "support/child.hpp"
#include "support/local_server.hpp"
#include "support/lock_once.hpp"
#include "support/message_of.hpp"
#include "support/patient_client.hpp"
#include "support/sasl_server.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace process_test {
namespace {

TEST(Processes, EightTimesTwoHundredWritesOfOneFileLoseNone) {
  constexpr int processes = 8;
  constexpr int rounds = 200;
  const LocalServer server;
  std::string file = "/tmp/memcachedlock-counter-XXXXXX";
  close(mkstemp(file.data()));
  std::ofstream(file) << 0;

  std::vector<pid_t> children;
  for (int i = 0; i < processes; ++i) {
    children.push_back(in_child([&] {
      const auto client = patient_client(server.address());
      const auto key = [](const std::string& path) { return path; };
      const auto increment = mcl::with_lock(
          client, key,
          [](const std::string& path) {
            int value = -1;
            std::ifstream(path) >> value;
            std::ofstream(path) << value + 1;
          },
          30s, 5ms);
      for (int round = 0; round < rounds; ++round) increment(file);
      return true;
    }));
  }
  for (const pid_t child : children) EXPECT_TRUE(ended_well(child));
  int value = -1;
  std::ifstream(file) >> value;
  EXPECT_EQ(value, processes * rounds);
  unlink(file.c_str());
}

class Sasl : public testing::Test {
 protected:
  Sasl() {
    options.protocol = mcl::Protocol::binary;
    options.sasl_user = SaslServer::user;
    options.sasl_password = SaslServer::password;
  }
  /// Locks with a short limit. After a refusal the client asks in the text protocol what the server
  /// is, and gets no answer.
  void lock_in_haste() {
    options.operation_timeout = 300ms;
    options.restart_window = test_window;
    until_answered(
        [&] { lock_once(mcl::Lock(mcl::MemcachedClient(server.address(), options), "key")); });
  }
  const SaslServer server;
  mcl::ClientOptions options;
};

TEST_F(Sasl, TheRightPasswordLocks) {
  if (!has_sasl()) GTEST_SKIP() << without_sasl;
  mcl::Lock lock(patient_client(server.address(), options), "key");
  lock.lock();
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

TEST_F(Sasl, AWrongPasswordIsAClearError) {
  if (!has_sasl()) GTEST_SKIP() << without_sasl;
  options.sasl_password = "wrong";
  const std::string message = message_of<mcl::ServerError>([&] { lock_in_haste(); });
  EXPECT_NE(message.find("sasl_password"), std::string::npos) << message;
}

TEST_F(Sasl, NoPasswordIsAnError) {
  options.sasl_user.clear();
  EXPECT_THROW(lock_in_haste(), mcl::ServerError);
}

}  // namespace
}  // namespace process_test
