// Locks over TLS, at a real memcached.
#include <gtest/gtest.h>
#include <openssl/conf.h>
#include <openssl/ssl.h>
#include <sys/socket.h>
#include <unistd.h>

#include <array>
#include <atomic>
#include <deque>
#include <fstream>
#include <set>
#include <string>
#include <thread>
#include <vector>

#include "faults/has_sasl.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "support/certificates.hpp"
#include "support/child.hpp"
#include "support/fault_proxy.hpp"
#include "support/local_server.hpp"
#include "support/lock_once.hpp"
#include "support/loopback.hpp"
#include "support/message_of.hpp"
#include "support/patient_client.hpp"
#include "support/sasl_server.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace tls_test {
namespace {

class Tls : public testing::Test {
 protected:
  [[nodiscard]] mcl::MemcachedClient client(const std::string& servers = {}) const {
    return patient_client(servers.empty() ? server.address() : servers, options);
  }
  template <class Error = mcl::ServerError>
  void expect_refusal(const std::string& address, std::initializer_list<const char*> parts) const {
    const std::string said =
        message_of<Error>([&] { lock_once(mcl::Lock(client(address), "key")); });
    for (const char* const part : parts) EXPECT_NE(said.find(part), std::string::npos) << said;
  }

  const Certificates certificates;
  LocalServer server{certificates.arguments()};
  mcl::ClientOptions options{.restart_window = 0s, .tls = certificates.of_client()};
  const mcl::LockOptions lasting{.timeout = 1h};
};

TEST_F(Tls, LetsThreadsTakeTurnsOverBothProtocols) {
  for (const auto protocol : {mcl::Protocol::text, mcl::Protocol::binary}) {
    options.protocol = protocol;
    options.connections = 2;
    const std::array clients{client(), client()};
    std::array<std::atomic<int>, 4> inside{};
    std::vector<std::jthread> threads;
    for (std::size_t number = 0; number < 16; ++number) {
      threads.emplace_back([&, number] {
        mcl::Lock lock(clients.at(number / 8), std::to_string(number % 4), lasting);
        for (int round = 0; round < 10; ++round) {
          lock.lock();
          EXPECT_EQ(++inside.at(number % 4), 1);
          EXPECT_TRUE(lock.extend());
          --inside.at(number % 4);
          round % 2 == 0 ? lock.unlock() : (void)lock.release();
        }
      });
    }
  }
}

// memcached before 1.6.39 stalls if a record has the rest of a value and further commands.
TEST_F(Tls, CarriesTheLongRequestsOfManyReaders) {
  for (const auto protocol : {mcl::Protocol::text, mcl::Protocol::binary}) {
    options.protocol = protocol;
    const mcl::MemcachedClient shared = client();
    std::deque<mcl::Lock> readers;
    for (int number = 0; number < 150; ++number)
      readers.emplace_back(shared, std::string(200, 'k'), lasting).lock_shared();
    std::deque<std::jthread> threads;
    for (mcl::Lock& reader : readers) {
      threads.emplace_back([&] {
        EXPECT_TRUE(reader.extend());
        EXPECT_EQ(reader.release(), mcl::Release::released);
      });
    }
  }
}

TEST_F(Tls, CarriesRequestsLargerThanItsBuffers) {
  std::vector<std::string> keys;
  for (int number = 0; number < 300; ++number)
    keys.push_back(std::string(1'000, 'k') + std::to_string(number));
  mcl::LockSet set(client(), keys, lasting);
  set.lock();
  EXPECT_TRUE(set.extend());
  EXPECT_EQ(set.release(), mcl::Release::released);
}

TEST_F(Tls, SendsNothingInPlainText) {
  FaultProxy proxy(server.port());
  std::atomic<int> plain{0};
  proxy.follow([&](std::string& request) {
    for (const char* const word : {"memcachedlock", "version", "stats", "config", "lru_crawler"})
      plain += request.find(word) != std::string::npos ? 1 : 0;
    return std::string();
  });
  const auto shared = client(proxy.address());
  mcl::Lock lock(shared, "key", lasting);
  lock.lock();
  EXPECT_TRUE(
      eventually([&] { return mcl::list_locks(shared, shared.servers().front()).size() == 1; }));
  const mcl::Diagnosis found = mcl::diagnose(shared, shared.servers().front(), 1);
  EXPECT_EQ(found.problem(), "");
  EXPECT_FALSE(found.notified) << "datagrams are not encrypted";
  proxy.arm({.fault = FaultProxy::Fault::cut_reply});  // a new client then asks what answers there
  (void)until_answered([&] { return mcl::inspect(client(proxy.address()), "key"); });
  EXPECT_EQ(plain, 0);
}

TEST_F(Tls, AllowsNotificationsIfAsked) {
  options.tls->notify = true;
  EXPECT_TRUE(client().options().notify);
}

/// Returns the ports at which this process listens for TCP.
std::set<int> listening_ports() {
  std::set<int> ports;
  for (int descriptor = 0; descriptor < 1'024; ++descriptor) {
    int listens = 0;
    sockaddr_in own{};
    socklen_t size = sizeof listens;
    socklen_t own_size = sizeof own;
    if (getsockopt(descriptor, SOL_SOCKET, SO_ACCEPTCONN, &listens, &size) == 0 && listens != 0 &&
        getsockname(descriptor, reinterpret_cast<sockaddr*>(&own), &own_size) == 0) {
      ports.insert(ntohs(own.sin_port));
    }
  }
  return ports;
}

TEST_F(Tls, ItsRelayServesNoOtherConnection) {
  const std::set<int> before = listening_ports();
  const auto shared = client();
  EXPECT_FALSE(mcl::inspect(shared, "key"));
  int relays = 0;
  for (const int port : listening_ports()) {
    if (before.contains(port)) continue;
    ++relays;
    const int other = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    const sockaddr_in address = loopback(port);
    ASSERT_EQ(connect(other, reinterpret_cast<const sockaddr*>(&address), sizeof address), 0);
    (void)send(other, "version\r\n", 9, MSG_NOSIGNAL);
    EXPECT_FALSE(mcl::inspect(shared, "key"));
    char answer = 0;
    EXPECT_LE(recv(other, &answer, 1, 0), 0);
    close(other);
  }
  EXPECT_EQ(relays, 1);
}

TEST_F(Tls, RefusesAnUnknownAuthority) {
  for (const std::string& file : {certificates.file("other-ca.pem"), std::string()}) {
    options.tls->ca_file = file;
    expect_refusal(server.address(), {"its CA is unknown", "TlsOptions::ca_file"});
  }
}

TEST_F(Tls, VerifiesTheName) {
  certificates.issue("named", "DNS:localhost,DNS:locks.test");
  const LocalServer named(certificates.arguments("named"));
  expect_refusal(named.address(), {"not valid for the name \"127.0.0.1\"", "subjectAltName",
                                   "TlsOptions::server_name"});
  expect_refusal("localhost:" + std::to_string(server.port()),
                 {"not valid for the name \"localhost\""});
  lock_once(mcl::Lock(client("localhost:" + std::to_string(named.port())), "first"));
  options.tls->server_name = "locks.test";
  lock_once(mcl::Lock(client(named.address()), "second"));
  expect_refusal(server.address(), {"not valid for the name \"locks.test\""});
}

TEST_F(Tls, RefusesAnExpiredCertificate) {
  certificates.issue("old", "IP:127.0.0.1", "ca", 0);
  const auto end = std::chrono::system_clock::now() + 1s;
  const LocalServer old(certificates.arguments("old"));
  std::this_thread::sleep_until(end);
  expect_refusal(old.address(), {"has expired", "renew it"});
}

TEST_F(Tls, SaysThatTheServerWantsAnotherCertificate) {
  certificates.issue("client", "DNS:client", "other-ca");
  expect_refusal(server.address(), {"rejected this client's TLS certificate"});
  options.tls->certificate_file = options.tls->key_file = "";
  expect_refusal(server.address(), {"client certificate", "TlsOptions::certificate_file"});
}

TEST_F(Tls, OnOneSideOnlyIsReported) {
  const LocalServer plain;
  expect_refusal(plain.address(), {"does not use TLS", "-Z"});
  options.tls.reset();
  expect_refusal(server.address(), {"requires TLS", "MEMCACHEDLOCK_TLS=on"});
  options.protocol = mcl::Protocol::binary;
  expect_refusal(server.address(), {"requires TLS"});
}

TEST_F(Tls, RefusesAServerWithoutACertificate) {
  const LocalServer anonymous({"-Z", "-o",
                               "ssl_chain_cert=" + certificates.file("server.pem") +
                                   ",ssl_key=" + certificates.file("server.key") +
                                   ",ssl_ciphers=aNULL:@SECLEVEL=0"});
  std::ofstream(certificates.file("openssl.cnf"))
      << "openssl_conf=all\n[all]\nssl_conf=ssl\n[ssl]\nsystem_default=usual\n"
         "[usual]\nCipherString=ALL:@SECLEVEL=0\nMaxProtocol=TLSv1.2\n";
  EXPECT_TRUE(ended_well(in_child([&] {
    OPENSSL_init_ssl(OPENSSL_INIT_NO_ATEXIT, nullptr);
    CONF_modules_load_file(certificates.file("openssl.cnf").c_str(), nullptr, 0);
    expect_refusal(anonymous.address(), {"presented no TLS certificate"});
    return !HasFailure();
  })));
}

TEST_F(Tls, WorksInAChildThatCannotReadTheFiles) {
  EXPECT_TRUE(ended_well(in_child([&] {
    if (chdir(certificates.file("").c_str()) != 0) return false;
    options.tls = {"ca.pem", "client.pem", "client.key"};
    const auto shared = client();
    if (chdir("/") != 0 || unlink(certificates.file("client.key").c_str()) != 0) return false;
    return ended_well(in_child([&] { return mcl::Lock(shared, "key").try_lock(); }));
  })));
}

TEST_F(Tls, RefusesBadFilesAtOnce) {
  const auto expect_invalid = [&](const mcl::TlsOptions& tls, const std::string& part) {
    options.tls = tls;
    const std::string said = message_of<mcl::InvalidOption>([&] { (void)client(); });
    EXPECT_NE(said.find(part), std::string::npos) << said;
  };
  const auto file = [&](const char* name) { return certificates.file(name); };
  expect_invalid({file("missing")}, "missing\" cannot be used for TLS (No such file");
  expect_invalid({file("ca.key")}, "the CA certificates");
  expect_invalid({file("ca.pem"), file("client.pem"), file("server.key")},
                 "the private key of the client certificate");
  expect_invalid({file("ca.pem"), "", file("client.key")}, "requires TlsOptions::certificate_file");
  expect_invalid({.server_name = ".test"}, "must be a host name");
}

TEST_F(Tls, UsesRenewedFiles) {
  certificates.issue("client", "DNS:client", "other-ca");
  const auto shared = client();
  EXPECT_THROW((void)mcl::inspect(shared, "key"), mcl::ServerError);
  certificates.issue("client", "DNS:client", "ca", 9);
  const mcl::Diagnosis found = mcl::diagnose(shared, shared.servers().front(), 1);
  ASSERT_TRUE(found.certificate_end && found.client_certificate_end) << found.problem();
  const auto now = std::chrono::system_clock::now();
  EXPECT_LT(std::chrono::abs(*found.certificate_end - now - 2 * 24h), 1h);
  EXPECT_LT(std::chrono::abs(*found.client_certificate_end - now - 9 * 24h), 1h);
  std::ofstream(certificates.file("client.key")) << "half written";
  EXPECT_EQ(mcl::diagnose(shared, shared.servers().front(), 1).problem(), "");
}

TEST_F(Tls, IsReadFromTheEnvironmentOfTheProcess) {
  EXPECT_TRUE(ended_well(in_child([&] {
    setenv("MEMCACHEDLOCK_SERVERS", server.address().c_str(), 1);
    EXPECT_FALSE(mcl::MemcachedClient::from_environment().options().tls);
    setenv("MEMCACHEDLOCK_TLS_CA", "", 1);
    EXPECT_THROW((void)mcl::tls_from_environment(), mcl::InvalidOption);
    setenv("MEMCACHEDLOCK_TLS", "on", 1);
    EXPECT_EQ(mcl::tls_from_environment(), mcl::TlsOptions{});
    setenv("MEMCACHEDLOCK_TLS", "secure", 1);
    EXPECT_THROW((void)mcl::tls_from_environment(), mcl::InvalidOption);
    setenv("MEMCACHEDLOCK_TLS", "off", 1);
    setenv("MEMCACHEDLOCK_TLS_CA", options.tls->ca_file.c_str(), 1);
    EXPECT_THROW((void)mcl::tls_from_environment(), mcl::InvalidOption);
    unsetenv("MEMCACHEDLOCK_TLS");
    setenv("MEMCACHEDLOCK_TLS_CERT", options.tls->certificate_file.c_str(), 1);
    setenv("MEMCACHEDLOCK_TLS_KEY", options.tls->key_file.c_str(), 1);
    setenv("MEMCACHEDLOCK_RESTART_WINDOW", "1500ms", 1);
    until_answered([] { lock_once(mcl::Lock(mcl::MemcachedClient::from_environment(), "key")); });
    return !HasFailure();
  })));
}

TEST_F(Tls, KeepsToTheTimeLimits) {
  options.connect_timeout = options.operation_timeout = limit_of_hangs;
  options.restart_window = test_window;
  const mcl::MemcachedClient hasty(server.address(), options);
  mcl::Lock held(hasty, "held", lasting);
  until_answered([&] { held.lock(); });
  server.pause();
  EXPECT_THROW((void)held.extend(), mcl::Unavailable);
  const std::string said = message_of<mcl::Unavailable>([&] { (void)held.extend(); });
  EXPECT_NE(said.find("no response"), std::string::npos) << said;
  const mcl::MemcachedClient late(server.address(), options);
  const std::string first = message_of<mcl::Unavailable>([&] { (void)mcl::inspect(late, "key"); });
  EXPECT_NE(first.find("no response to the TLS handshake"), std::string::npos) << first;
  server.resume();
  EXPECT_TRUE(until_answered([&] { return held.extend(); }));
}

TEST_F(Tls, UnlockFreesTheKeyThoughTheProcessEndsAtOnce) {
  const auto shared = client();
  warm_up(shared);
  for (int round = 0; round < 10; ++round) {
    EXPECT_TRUE(ended_well(in_child([&] {
      warm_up(shared);
      lock_once(mcl::Lock(shared, "key", lasting));
      _exit(0);
      return false;
    })));
    ASSERT_TRUE(eventually([&] { return !mcl::inspect(shared, "key"); }));
  }
}

TEST_F(Tls, WorksInChildrenThatAreForkedDuringHandshakes) {
  const auto shared = client();
  mcl::Lock held(shared, "key", lasting);
  held.lock();
  std::jthread other([&](const std::stop_token& stop) {
    while (!stop.stop_requested()) EXPECT_TRUE(mcl::inspect(client(), "key"));
  });
  for (int round = 0; round < 10; ++round)
    EXPECT_TRUE(ended_well(in_child([&] { return !mcl::Lock(shared, "key").try_lock(); })));
  other = {};
  EXPECT_EQ(held.release(), mcl::Release::released);
}

TEST_F(Tls, AHolderComesBackAfterARestart) {
  mcl::Lock held(client(), "key", lasting);
  held.lock();
  server.stop();
  server.start();
  EXPECT_TRUE(eventually([&] { return mcl::inspect(client(), "key").has_value(); }));
  EXPECT_EQ(held.release(), mcl::Release::released);
}

TEST_F(Tls, CarriesALogin) {
  if (!has_sasl()) GTEST_SKIP() << without_sasl;
  const SaslServer with_login(certificates.arguments());
  options.protocol = mcl::Protocol::binary;
  options.sasl_user = SaslServer::user;
  options.sasl_password = SaslServer::password;
  warm_up(client(with_login.address()));
  options.sasl_password = "wrong";
  const mcl::MemcachedClient refused(with_login.address(), options);
  EXPECT_THROW(until_answered([&] { warm_up(refused); }), mcl::ServerError);
}

TEST_F(Tls, VerifiesUpToTheRootIfThatIsGiven) {
  certificates.issue_authority("issuing", 2);
  certificates.issue_authority("unrelated", 2, "other-ca");
  certificates.issue("below", "IP:127.0.0.1", "issuing");
  auto arguments = certificates.arguments("below");
  arguments.back() += ",ssl_verify_mode=0";
  const LocalServer below(arguments);
  options.tls = {certificates.file("both.pem")};
  std::ofstream(options.tls->ca_file) << std::ifstream(certificates.file("issuing.pem")).rdbuf()
                                      << std::ifstream(certificates.file("unrelated.pem")).rdbuf()
                                      << std::ifstream(certificates.file("ca.pem")).rdbuf();
  const auto both = client(below.address());
  EXPECT_TRUE(mcl::diagnose(both, both.servers().front(), 1).authority_ends.contains("/CN=ca"));
}

}  // namespace
}  // namespace tls_test
