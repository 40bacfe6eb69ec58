// Servers that cannot serve a lock: each error names what the server is.
#include <gtest/gtest.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <unistd.h>

#include <atomic>
#include <clocale>
#include <csignal>
#include <cstdlib>
#include <fstream>
#include <functional>
#include <string>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "support/child.hpp"
#include "support/fault_proxy.hpp"
#include "support/local_server.hpp"
#include "support/loopback.hpp"
#include "support/need_program.hpp"
#include "support/patient_client.hpp"
#include "support/reserved_port.hpp"
#include "support/temporary_directory.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace wrong_server_test {
namespace {

/// Runs a program that listens on a port of the loopback. The destructor ends it.
class Listener {
 public:
  Listener(int port, std::vector<std::string> words) : port_(port) {
    std::vector<char*> arguments;
    for (std::string& word : words) arguments.push_back(word.data());
    arguments.push_back(nullptr);
    pid_ = fork();
    if (pid_ == 0) {
      prctl(PR_SET_PDEATHSIG, SIGKILL);
      (void)!freopen("/dev/null", "w", stdout);
      (void)!freopen("/dev/null", "w", stderr);
      execvp(arguments[0], arguments.data());
      _exit(127);
    }
    EXPECT_TRUE(eventually([&] {
      const int descriptor = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
      const sockaddr_in address = loopback(port_);
      const bool there =
          connect(descriptor, reinterpret_cast<const sockaddr*>(&address), sizeof address) == 0;
      close(descriptor);
      return there;
    }));
  }
  ~Listener() {
    kill(pid_, SIGKILL);
    (void)ended_well(pid_);
  }
  Listener(const Listener&) = delete;
  Listener& operator=(const Listener&) = delete;
  [[nodiscard]] std::string address() const { return "127.0.0.1:" + std::to_string(port_); }

 private:
  const int port_;
  pid_t pid_ = -1;
};

/// Checks that each call that may be a client's first fails with the same error, which contains
/// `words`.
template <class Error>
void expect_error(const std::string& address, const std::string& words,
                  std::chrono::milliseconds limit = patience) {
  const mcl::MemcachedClient client(address,
                                    {.connect_timeout = patience, .operation_timeout = limit});
  const std::vector<std::function<void()>> questions{
      [&] { (void)mcl::Lock(client, "key").try_lock(); },
      [&] { (void)mcl::inspect(client, "key"); },
      [&] {
        mcl::with_lock(
            client, [] { return "key"; }, [] {})();
      }};
  for (const auto& question : questions) {
    try {
      question();
      ADD_FAILURE() << "nothing was thrown, but: " << words;
    } catch (const Error& error) {
      EXPECT_NE(std::string(error.what()).find(words), std::string::npos) << error.what();
      EXPECT_EQ(error.server(), address);
    }
  }
}

TEST(WrongServers, AskForALoginOfTheTextProtocol) {
  const TemporaryDirectory directory;
  std::ofstream(directory.path() + "/users") << "user:password\n";
  const LocalServer server({"-Y", directory.path() + "/users"});
  expect_error<mcl::ServerError>(server.address(), "(-Y)");
}

TEST(WrongServers, SpeakTls) {
  const TemporaryDirectory directory;
  const std::string file = directory.path();
  need_program("openssl");
  ASSERT_EQ(std::system(("openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=x -keyout " +
                         file + "/key -out " + file + "/certificate 2>/dev/null")
                            .c_str()),
            0);
  const LocalServer server(
      {"-Z", "-o", "ssl_chain_cert=" + file + "/certificate,ssl_key=" + file + "/key"});
  expect_error<mcl::ServerError>(server.address(), "TLS");
}

// The server takes the request for a binary one, and waits for the rest of it. So it sends no
// answer.
TEST(WrongServers, SpeakOnlyTheBinaryProtocol) {
  const LocalServer server({"-B", "binary"});
  expect_error<mcl::Unavailable>(server.address(), "another protocol (-B)", limit_of_hangs);
}

TEST(WrongServers, AreARedis) {
  need_program("redis-server");
  const int port = reserve_port();
  const Listener redis(port, {"redis-server", "--port", std::to_string(port), "--bind", "127.0.0.1",
                              "--save", "", "--appendonly", "no"});
  expect_error<mcl::ServerError>(redis.address(), "Redis");
}

TEST(WrongServers, AreAProxy) {
  need_program("nutcracker");
  const LocalServer server;
  const TemporaryDirectory directory;
  const int port = reserve_port();
  std::ofstream(directory.path() + "/nutcracker.yml")
      << "all:\n  listen: 127.0.0.1:" << port << "\n  servers:\n   - " << server.address()
      << ":1\n";
  const Listener proxy(
      port, {"nutcracker", "-c", directory.path() + "/nutcracker.yml", "-a", "127.0.0.1", "-s",
             std::to_string(reserve_port()), "-o", directory.path() + "/log"});
  // This proxy only closes the connection, which a fault of the network does too.
  expect_error<mcl::Unavailable>(proxy.address(), "if it is a proxy");
}

// Fault: a tunnel accepts connections, but its memcached is away. Promise: a new client gets the
// error of an outage, for which programs wait.
TEST(Tunnels, WithoutTheirServerAreUnavailable) {
  const LocalServer server;
  FaultProxy tunnel(server.port());
  tunnel.arm({.fault = FaultProxy::Fault::refuse});
  expect_error<mcl::Unavailable>(tunnel.address(), "tunnel");
}

// Fault: the same, but memcached is back while the client looks for the cause. Promise: the client
// does not take it for a server that lacks the text protocol.
TEST(Tunnels, WhoseServerComesBackAreNoWrongServer) {
  const LocalServer server;
  std::atomic<bool> is_back{false};  // outlives the threads of the tunnel
  FaultProxy tunnel(server.port());
  tunnel.follow([&](std::string& request) {
    if (request.starts_with('\x80')) is_back = true;  // a request of the binary protocol
    if (!is_back) request = "quit\r\n";
    return std::string();
  });
  mcl::Lock lock(patient_client(tunnel.address()), "key");
  EXPECT_THROW((void)lock.try_lock(), mcl::Unavailable);
  EXPECT_TRUE(is_back);
}

TEST(WrongServers, HaveNoConnectionLeft) {
  const LocalServer server({"-c", "100"});
  std::vector<int> taken;
  EXPECT_TRUE(eventually([&] {
    const int descriptor = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    const sockaddr_in address = loopback(server.port());
    taken.push_back(descriptor);
    return connect(descriptor, reinterpret_cast<const sockaddr*>(&address), sizeof address) == 0 &&
           taken.size() >= 130;
  }));
  expect_error<mcl::Unavailable>(server.address(), "reached its connection limit");
  for (const int descriptor : taken) close(descriptor);
}

TEST(WrongServers, AreNoneInAnEmptyVariable) {
  setenv("MEMCACHEDLOCK_SERVERS", " ", 1);
  try {
    (void)mcl::MemcachedClient::from_environment();
    ADD_FAILURE();
  } catch (const mcl::InvalidServers& error) {
    EXPECT_NE(std::string(error.what()).find("MEMCACHEDLOCK_SERVERS"), std::string::npos);
  }
  unsetenv("MEMCACHEDLOCK_SERVERS");
}

// Fault: the program has set a locale. Promise: each key keeps its home server, and records keep
// their form.
TEST(Locales, ChangeNothing) {
  need_program("localedef");
  const TemporaryDirectory directory;
  setenv("LOCPATH", directory.path().c_str(), 1);
  const auto routes = [] {
    std::string all;
    const mcl::MemcachedClient client("CACHE-I1:1,cache-I2:2,Cache-i3");
    for (const auto& server : client.servers()) all += server.to_string() + " ";
    for (int i = 0; i < 200; ++i) all += client.server_of("k" + std::to_string(i)).to_string()[7];
    return all;
  };
  const LocalServer server;
  const std::string before = routes();
  for (const std::string name : {"tr_TR.UTF-8", "de_DE.UTF-8", "tr_TR.ISO-8859-9"}) {
    const auto point = name.find('.');
    ASSERT_EQ(std::system(("localedef -i " + name.substr(0, point) + " -f " +
                           name.substr(point + 1) + " " + directory.path() + "/" + name)
                              .c_str()),
              0);
    ASSERT_NE(std::setlocale(LC_ALL, name.c_str()), nullptr) << name;
    EXPECT_EQ(routes(), before) << name;
    EXPECT_THROW((void)mcl::parse_servers("caf\xe9"), mcl::InvalidServers);
    const auto client = patient_client(server.address());
    mcl::RLock lock(client, "KEY I", {.timeout = 1234567ms, .owner = mcl::OwnerId::named("IiIi")});
    lock.lock();
    EXPECT_TRUE(lock.extend());
    const auto status = mcl::inspect(client, "KEY I");
    ASSERT_TRUE(status);
    EXPECT_EQ(status->timeout, 1234567ms);
    EXPECT_EQ(status->owner, "IiIi");
    EXPECT_EQ(status->token, lock.fencing_token());
    EXPECT_EQ(lock.release(), mcl::Release::released);
  }
  std::setlocale(LC_ALL, "C");
}

}  // namespace
}  // namespace wrong_server_test
