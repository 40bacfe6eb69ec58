// Connections, handshakes and logins that fail: each error names its cause.
#include <fcntl.h>
#include <gtest/gtest.h>
#include <poll.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cstdlib>
#include <string>
#include <vector>

#include "faults/has_sasl.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "support/certificates.hpp"
#include "support/child.hpp"
#include "support/contains.hpp"
#include "support/local_server.hpp"
#include "support/lock_once.hpp"
#include "support/loopback.hpp"
#include "support/message_of.hpp"
#include "support/patient_client.hpp"
#include "support/sasl_server.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace causes_test {
namespace {

template <class Error = mcl::Unavailable>
std::string error_of(const mcl::MemcachedClient& client) {
  return message_of<Error>([&] { (void)mcl::inspect(client, "key"); });
}

mcl::ClientOptions login(const std::string& password = SaslServer::password) {
  return {
      .protocol = mcl::Protocol::binary, .sasl_user = SaslServer::user, .sasl_password = password};
}

/// Takes all connections of a server with `-c 100`. For a child, whose end closes them.
bool use_up_connections(int port) {
  const sockaddr_in address = loopback(port);
  pollfd last{-1, POLLIN, 0};
  for (int number = 0; number < 130; ++number) {
    last.fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (connect(last.fd, reinterpret_cast<const sockaddr*>(&address), sizeof address) != 0)
      return false;
  }
  return poll(&last, 1, 60'000) == 1;
}

TEST(Causes, ATlsServerHasNoConnectionLeft) {
  const Certificates certificates;
  auto arguments = certificates.arguments();
  arguments.insert(arguments.end(), {"-c", "100"});
  const LocalServer server(arguments);
  EXPECT_TRUE(ended_well(in_child([&] {
    const auto client = patient_client(server.address(), {.tls = certificates.of_client()});
    return eventually([&] {
      return use_up_connections(server.port()) &&
             contains(error_of(client), "reached its connection limit");
    });
  })));
}

/// Allows the process one more descriptor at a time, until a request succeeds.
void expect_lack_of_descriptors(const std::string& address, const mcl::ClientOptions& options) {
  EXPECT_TRUE(ended_well(in_child([&] {
    const auto client = patient_client(address, options);
    const rlimit few{100, 100};
    setrlimit(RLIMIT_NOFILE, &few);
    std::vector<int> taken;
    for (int one = 0; (one = open("/dev/null", O_RDONLY | O_CLOEXEC)) >= 0;) taken.push_back(one);
    for (const int one : taken) {
      const std::string said = error_of(client);
      if (said == "nothing was thrown") return !testing::Test::HasFailure();
      EXPECT_TRUE(contains(said, "Too many open files; raise the open file limit"));
      close(one);
    }
    return false;
  }))) << address;
}

TEST(Causes, ThisProcessHasNoDescriptorLeft) {
#ifdef SANITIZED
  GTEST_SKIP() << "the sanitizers need descriptors themselves";
#endif
  const Certificates certificates;
  const LocalServer plain;
  const LocalServer with_tls(certificates.arguments());
  const SaslServer with_login;
  expect_lack_of_descriptors("localhost:" + std::to_string(plain.port()), {});
  expect_lack_of_descriptors(with_tls.address(), {.tls = certificates.of_client()});
  if (has_sasl()) expect_lack_of_descriptors(with_login.address(), login());
}

TEST(Causes, OnlyOneSideHasALogin) {
  if (!has_sasl()) GTEST_SKIP() << without_sasl;
  const LocalServer plain;
  EXPECT_TRUE(contains(error_of(patient_client(plain.address(), login())),
                       "it does not accept authentication"));
  const SaslServer server;
  EXPECT_TRUE(contains(error_of<mcl::ServerError>(
                           patient_client(server.address(), {.protocol = mcl::Protocol::binary})),
                       "requires authentication"));
  const mcl::MemcachedClient of_text(server.address());
  EXPECT_TRUE(eventually(
      [&] { return bool(contains(error_of(of_text), "it requires authentication (SASL)")); }));
}

TEST(Causes, AKnownServerHasNoConnectionLeft) {
  const LocalServer server({"-c", "100"});
  for (const auto protocol : {mcl::Protocol::text, mcl::Protocol::binary}) {
    const auto client = patient_client(server.address(), {.protocol = protocol});
    until_answered([&] { warm_up(client); });
    EXPECT_TRUE(ended_well(in_child([&] {  // a child needs new connections
      return eventually([&] {
        return use_up_connections(server.port()) &&
               contains(error_of(client), "reached its connection limit");
      });
    })));
  }
}

TEST(Causes, AServerSpeaksOnlyText) {
  if (!has_sasl()) GTEST_SKIP() << without_sasl;
  const LocalServer server({"-B", "ascii"});
  const mcl::MemcachedClient client(server.address(), login());
  EXPECT_TRUE(
      eventually([&] { return bool(contains(error_of(client), "only in the text protocol")); }));
}

TEST(Causes, AServerThatHangsGetsNoAdviceAboutLogins) {
  LocalServer server;
  server.pause();
  const std::string said =
      error_of(mcl::MemcachedClient(server.address(), {.operation_timeout = 100ms}));
  EXPECT_TRUE(contains(said, "is hung"));
  EXPECT_FALSE(contains(said, "authenticat"));
  EXPECT_FALSE(contains(said, "credentials"));
}

TEST(Causes, AnAuthorityHasExpired) {
  const Certificates certificates;
  certificates.issue_authority("issuing", 0);
  certificates.issue("server", "IP:127.0.0.1", "issuing");
  const LocalServer server(certificates.arguments());
  mcl::TlsOptions tls = certificates.of_client();
  tls.ca_file = certificates.file("issuing.pem");
  EXPECT_TRUE(eventually([&] {
    return bool(contains(error_of<mcl::ServerError>(patient_client(server.address(), {.tls = tls})),
                         "whose CA /CN=issuing was rejected (certificate has expired)"));
  }));
}

TEST(Causes, APasswordIsWrongInBothForms) {
  if (!has_sasl()) GTEST_SKIP() << without_sasl;
  const SaslServer server;
  const std::string said =
      error_of<mcl::ServerError>(patient_client(server.address(), login("wrong\r\n")));
  EXPECT_TRUE(contains(said, server.address() + " rejected the credentials"));
}

TEST(Causes, APasswordHasStrayText) {
  if (!has_sasl()) GTEST_SKIP() << without_sasl;
  const SaslServer server;
  for (const auto& [password, cause] :
       {std::pair("wrong ", "the password has leading or trailing whitespace"),
        std::pair("wrong # main", "the password has a trailing comment"),
        std::pair("'wrong'", "the password has surrounding quotation marks")}) {
    const std::string said =
        error_of<mcl::ServerError>(patient_client(server.address(), login(password)));
    EXPECT_TRUE(contains(said, cause));
    EXPECT_FALSE(contains(said, "wrong"));
  }
}

TEST(Causes, ThePathOfASocketHasAComment) {
  EXPECT_TRUE(contains(error_of<mcl::Unavailable>(patient_client("/nonexistent/socket # main")),
                       "its path has a trailing comment"));
}

TEST(Causes, ThePathOfASocketHasThePortOfOtherClients) {
  EXPECT_TRUE(contains(error_of<mcl::Unavailable>(patient_client("/nonexistent/socket:0")),
                       "a Unix socket has no port"));
}

}  // namespace
}  // namespace causes_test
