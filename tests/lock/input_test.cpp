// Bad input and bad servers: an error comes at once, and names the cause.
#include <fmt/format.h>
#include <gtest/gtest.h>
#include <sys/socket.h>
#include <unistd.h>

#include <string>
#include <thread>

#include "memcachedlock/memcachedlock.hpp"
#include "support/local_server.hpp"
#include "support/loopback.hpp"
#include "support/message_of.hpp"
#include "support/patient_client.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace input_test {
namespace {

TEST(Keys, OddTextsLock) {
  const LocalServer server;
  for (const auto protocol : {mcl::Protocol::text, mcl::Protocol::binary}) {
    const auto client = patient_client(server.address(), {.protocol = protocol});
    for (const std::string& text : {std::string("x\r\nflush_all\r\n"), std::string(1 << 20, 'k'),
                                    std::string("\0", 1), std::string("\xe2\x82\xac")}) {
      mcl::Lock lock(client, text);
      lock.lock();
      EXPECT_FALSE(mcl::Lock(client, text).try_lock());
      EXPECT_EQ(lock.release(), mcl::Release::released);
    }
  }
}

TEST(Options, OutOfRangeAreNamed) {
  const mcl::MemcachedClient client("127.0.0.1:1");
  for (const auto value : {0ms, -1ms, std::chrono::milliseconds(720h)}) {
    EXPECT_NE(message_of<mcl::InvalidOption>([&] {
                (void)mcl::Lock(client, "k", {.timeout = value});
              }).find("timeout"),
              std::string::npos);
    EXPECT_NE(message_of<mcl::InvalidOption>([&] {
                (void)mcl::Lock(client, "k", {.interval = value});
              }).find("interval"),
              std::string::npos);
  }
  EXPECT_NO_THROW((void)mcl::Lock(client, "k", {.timeout = 720h - 2s}));
  EXPECT_THROW((void)mcl::OwnerId::named(""), mcl::InvalidOption);
  EXPECT_THROW((void)mcl::diagnose(client, client.servers().front(), -1), mcl::InvalidOption);
  mcl::ClientOptions options;
  options.operation_timeout = 0ms;
  EXPECT_THROW((void)mcl::MemcachedClient("h", options), mcl::InvalidOption);
  options = {};
  options.prefix = "with space";
  EXPECT_THROW((void)mcl::MemcachedClient("h", options), mcl::InvalidOption);
  options = {};
  options.sasl_user = "user";  // needs the binary protocol
  EXPECT_THROW((void)mcl::MemcachedClient("h", options), mcl::InvalidOption);
  options = {};
  options.connections = 0;
  EXPECT_THROW((void)mcl::MemcachedClient("h", options), mcl::InvalidOption);
}

// Promise: key() returns the whole key, so that the lease accepts it when asked for its fencing
// token.
TEST(Input, KeyReturnsTheWholeKey) {
  const LocalServer server;
  const auto client = patient_client(server.address());
  for (const std::string& key :
       {std::string("plain"), std::string(300, 'k') + "1", std::string("a\x01")}) {
    mcl::Lock lock(client, key);
    EXPECT_EQ(lock.key(), key);
    lock.lock();
    EXPECT_EQ(lock.lease().fencing_token(lock.key()), lock.fencing_token());
  }
}

TEST(Input, ErrorsEscapeControlCharactersOfKeys) {
  const LocalServer server;
  const auto client = patient_client(server.address());
  const std::string key("a\n\x1b[31mb\0c", 10);
  const std::string text = message_of<mcl::InvalidKey>([&] {
    mcl::Lock lock(client, "other");
    lock.lock();
    (void)lock.lease().fencing_token(key);
  });
  EXPECT_NE(text.find(R"("a\x0a\x1b[31mb\x00c" is not the key)"), std::string::npos) << text;
}

TEST(Options, TheLongestLeaseWorks) {
  const LocalServer server;
  mcl::Lock lock(patient_client(server.address()), "k", {.timeout = 720h - 2s});
  lock.lock();
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

/// A server that is not memcached. It sends HTTP, stays silent, or closes each connection.
class Impostor {
 public:
  enum class Manner { http, silent, closes };
  explicit Impostor(Manner manner) : listener_(socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0)) {
    sockaddr_in address = loopback(0);
    socklen_t length = sizeof address;
    bind(listener_, reinterpret_cast<sockaddr*>(&address), length);
    getsockname(listener_, reinterpret_cast<sockaddr*>(&address), &length);
    listen(listener_, 8);
    port_ = ntohs(address.sin_port);
    thread_ = std::thread([this, manner] {
      for (int fd = 0; (fd = accept(listener_, nullptr, nullptr)) >= 0;) {
        if (manner == Manner::http) {
          const std::string_view answer = "HTTP/1.1 400 Bad Request\r\n\r\n";
          (void)send(fd, answer.data(), answer.size(), MSG_NOSIGNAL);
        }
        if (manner == Manner::closes) {
          close(fd);
        } else {
          open_.push_back(fd);
        }
      }
    });
  }
  ~Impostor() {
    shutdown(listener_, SHUT_RDWR);
    thread_.join();
    for (const int fd : open_) close(fd);
    close(listener_);
  }
  [[nodiscard]] std::string address() const { return "127.0.0.1:" + std::to_string(port_); }

 private:
  int listener_;
  int port_ = 0;
  std::vector<int> open_;
  std::thread thread_;
};

void expect_refusal(const std::string& address, const mcl::ClientOptions& options = {}) {
  mcl::Lock lock(mcl::MemcachedClient(address, options), "the key");
  try {
    lock.lock();
    ADD_FAILURE() << "locked on " << address;
  } catch (const mcl::Error& error) {
    EXPECT_EQ(error.server(), address);
    EXPECT_NE(std::string(error.what()).find(address), std::string::npos) << error.what();
  }
}

TEST(BadServers, SomethingElseAtThePort) {
  mcl::ClientOptions options;
  options.operation_timeout = 100ms;
  for (const auto manner :
       {Impostor::Manner::http, Impostor::Manner::silent, Impostor::Manner::closes}) {
    for (const auto protocol : {mcl::Protocol::text, mcl::Protocol::binary}) {
      options.protocol = protocol;
      const Impostor impostor(manner);
      expect_refusal(impostor.address(), options);
    }
  }
}

TEST(BadServers, NobodyThere) {
  expect_refusal("127.0.0.1:1");
  expect_refusal("no-such-host.invalid:11211");
  expect_refusal("/nowhere/at/all.sock");
}

TEST(BadServers, WithoutCompareAndSwapIsAClearErrorAndLeavesNothing) {
  const LocalServer server({"-C"});
  mcl::Lock lock(patient_client(server.address()), "key");
  const std::string message = message_of<mcl::ServerError>([&] { lock.lock(); });
  EXPECT_NE(message.find("-C"), std::string::npos) << message;
  EXPECT_NE(server.ask("stats", "END\r\n").find("STAT curr_items 0\r"), std::string::npos);
}

TEST(BadServers, AnItemThatIsNoLockIsLeftAlone) {
  const LocalServer server;
  server.ask("set memcachedlock:key 0 0 5\r\nhello", "STORED");
  mcl::Lock lock(patient_client(server.address()), "key");
  const std::string message = message_of<mcl::ServerError>([&] { lock.lock(); });
  EXPECT_NE(message.find("memcachedlock:key"), std::string::npos) << message;
  EXPECT_EQ(server.get("memcachedlock:key"), "hello");
}

TEST(BadServers, AFullServerIsAClearError) {
  const LocalServer server({"-M", "-m", "2"});
  const auto fill = [&](int items, std::size_t size) {
    std::string all;
    for (int i = 0; i < items; ++i) {
      all += fmt::format("set {}.{} 0 0 {} noreply\r\n{:x<{}}\r\n", size, i, size, "", size);
    }
    EXPECT_NE(server.ask(all + "version", "VERSION"), "");
  };
  fill(5'000, 1'000);
  fill(60'000, 60);   // memcached has separate memory for each size
  fill(20'000, 110);  // the size of a lock's record
  const auto client = patient_client(server.address());
  std::vector<std::unique_ptr<mcl::Lock>> held;
  std::string message;
  while (message.empty() && held.size() < 20'000) {
    held.push_back(std::make_unique<mcl::Lock>(client, "key" + std::to_string(held.size())));
    try {
      held.back()->lock();
    } catch (const mcl::ServerError& error) {
      message = error.what();
    }
  }
  EXPECT_NE(message.find("-m"), std::string::npos) << message;
}

}  // namespace
}  // namespace input_test
