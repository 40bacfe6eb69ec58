// Host names that lead to one server, to several, or later to another one. Each test has its own
// /etc/hosts, and its own network with nothing but a loopback. Only root can make them.
#include <fcntl.h>
#include <gtest/gtest.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sched.h>
#include <sys/mount.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include <atomic>
#include <cerrno>
#include <cstdlib>
#include <fstream>
#include <functional>
#include <memory>
#include <stdexcept>
#include <string>
#include <thread>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "support/certificates.hpp"
#include "support/child.hpp"
#include "support/fault_proxy.hpp"
#include "support/local_server.hpp"
#include "support/loopback.hpp"
#include "support/message_of.hpp"
#include "support/need_program.hpp"
#include "support/on_all_stacks.hpp"
#include "support/patient_client.hpp"
#include "support/temporary_directory.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace names_test {
namespace {

constexpr int port = 11211;  // in the test's own network
constexpr int not_permitted = 77;
const std::string name = "locks.test";

/// Sets the addresses to which the name leads.
class Names {
 public:
  Names() : file_(directory_.path() + "/hosts") {
    lead_to({"127.0.0.1"});
    if (unshare(CLONE_NEWNS | CLONE_NEWNET) != 0 ||
        mount("none", "/", nullptr, MS_REC | MS_PRIVATE, nullptr) != 0 ||
        mount(file_.c_str(), "/etc/hosts", nullptr, MS_BIND, nullptr) != 0 ||
        std::system("ip link set lo up") != 0) {
      _exit(not_permitted);
    }
  }
  void lead_to(const std::vector<std::string>& addresses) const {
    std::ofstream hosts(file_);
    for (const std::string& address : addresses) hosts << address << ' ' << name << '\n';
  }

  /// Lets all other names be asked of a DNS server that never answers. Returns its socket.
  [[nodiscard]] int ask_silent_dns() const {
    cover("nsswitch.conf", "hosts: files dns\n");
    cover("resolv.conf", "nameserver 127.0.0.1\noptions timeout:30 attempts:5\n");
    const sockaddr_in address = loopback(53);
    const int dns = socket(AF_INET, SOCK_DGRAM, 0);
    if (bind(dns, reinterpret_cast<const sockaddr*>(&address), sizeof address) != 0) {
      throw std::runtime_error("no socket for DNS");
    }
    return dns;
  }

 private:
  /// Replaces a file of /etc. Where it is missing, the C library's defaults ask the same server.
  void cover(const std::string& file, const std::string& text) const {
    const std::string ours = directory_.path() + "/" + file;
    std::ofstream(ours) << text;
    if (mount(ours.c_str(), ("/etc/" + file).c_str(), nullptr, MS_BIND, nullptr) != 0 &&
        errno != ENOENT) {
      throw std::runtime_error(file + " can't be replaced");
    }
  }

  TemporaryDirectory directory_;
  std::string file_;
};

/// Runs `body` in a process with names and a network of its own. `body` returns what is wrong, or
/// "".
void with_names(const std::function<std::string(const Names&)>& body) {
  const pid_t child = fork();
  if (child == 0) {
    std::string wrong;
    {
      const Names names;
      try {
        wrong = body(names);
      } catch (const std::exception& error) {
        wrong = error.what();
      }
    }
    if (!wrong.empty()) std::fprintf(stderr, "%s\n", wrong.c_str());
    _exit(wrong.empty() ? 0 : 1);
  }
  int status = 0;
  ASSERT_EQ(waitpid(child, &status, 0), child);
  if (WIFEXITED(status) && WEXITSTATUS(status) == not_permitted) {
    skip_except_in_ci("a mount and a network of its own are not permitted here");
  }
  EXPECT_EQ(status, 0);
}

/// Tries 20 keys, each with a new client. "acquired" means that all were acquired. "refused" means
/// that each client learned that the name leads to two servers.
std::string outcome_of_all() {
  std::string outcome;
  for (int i = 0; i < 20; ++i) {
    std::string one = "acquired";
    try {
      mcl::Lock lock(patient_client(name, {.restart_window = 0s}), "key" + std::to_string(i));
      if (!lock.try_lock()) one = "held";
    } catch (const mcl::ServersDiffer& error) {
      one = std::string(error.what()).find(" points to two servers") != std::string::npos
                ? "refused"
                : error.what();
    } catch (const mcl::Error& error) {
      one = error.what();
    }
    if (outcome.empty()) outcome = one;
    if (one != outcome) return outcome + ", then " + one;
  }
  return outcome;
}

TEST(Names, ThatLeadToTwoServersAreAnError) {
  with_names([](const Names& names) -> std::string {
    const LocalServer first("127.0.0.2", port);
    const LocalServer second("127.0.0.3", port);
    names.lead_to({"127.0.0.2", "127.0.0.3"});
    const std::string outcome = outcome_of_all();
    return outcome == "refused" ? "" : outcome;
  });
}

TEST(Names, ThatLeadToOneServerByTwoWaysAreFine) {
  with_names([](const Names& names) -> std::string {
    const LocalServer server("127.0.0.2,127.0.0.3", port);
    names.lead_to({"127.0.0.2", "127.0.0.3"});
    const std::string outcome = outcome_of_all();
    return outcome == "acquired" ? "" : outcome;
  });
}

TEST(Names, ThatHaveAnAddressWhereNobodyListensAreFine) {
  with_names([](const Names& names) -> std::string {
    const LocalServer server("127.0.0.3", port);
    names.lead_to({"127.0.0.2", "127.0.0.3"});
    const std::string outcome = outcome_of_all();
    return outcome == "acquired" ? "" : outcome;
  });
}

// Fault: a name leads to another server while the old one lives, at which other clients may lock.
// Promise: a client that connects anew gets an error.
TEST(Names, ThatChangeWhileTheOldServerRunsFail) {
  with_names([](const Names& names) -> std::string {
    const LocalServer first("127.0.0.2", port);
    const LocalServer second("127.0.0.3", port);
    names.lead_to({"127.0.0.2"});
    const auto client = patient_client(name, {.restart_window = 0ms});
    const mcl::LockOptions brief{.timeout = 2s};
    if (!mcl::Lock(client, "before", brief).try_lock()) return "not acquired before";
    names.lead_to({"127.0.0.3"});
    // A child must connect anew, as a client must whose connections a firewall has closed.
    const auto is_refused = [&] {
      const std::string said = message_of<mcl::ServersDiffer>([&] {
        mcl::Lock lock(client, "key", brief);
        if (eventually([&] { return lock.try_lock(); })) _exit(1);  // so that its record stays
      });
      // After a second, the check of the name in the background may come first.
      return said.find("points to two servers") != std::string::npos ||
             said.find("running clients still lock at") != std::string::npos;
    };
    // After a slow look-up, a child uses the address that it knows, and locks there.
    for (int tries = 0; tries < 5; ++tries) {
      if (ended_well(in_child(is_refused))) return "";
      if (!second.get("memcachedlock:key").empty()) break;
    }
    return "a child that connects anew was not refused";
  });
}

/// Replaces the descriptors below `end`, as a daemon does. Then lets threads run on all stacks that
/// the parent has left. Returns whether the new descriptors are still open.
bool keeps_descriptors_below(int end) {
  const int own = open("/dev/null", O_RDWR);
  for (int at = STDERR_FILENO + 1; at < end; ++at) dup2(own, at);
  on_all_stacks([] {});
  for (int at = STDERR_FILENO + 1; at < end; ++at) {
    if (fcntl(at, F_GETFD) < 0) return false;
  }
  return true;
}

// Fault: a process forks while the library waits for DNS. The C library gives that thread's stack
// to one of the child, with the socket in it. Promise: no thread of the child uses that number.
TEST(Names, ThatAreLookedUpDuringAForkCostTheChildNoDescriptor) {
  with_names([](const Names& names) -> std::string {
    const int dns = names.ask_silent_dns();
    mcl::ClientOptions hurried;
    hurried.connect_timeout = 10ms;
    try {
      (void)mcl::Lock(mcl::MemcachedClient("slow.test", hurried), "key").try_lock();
      return "DNS has answered";
    } catch (const mcl::Unavailable&) {  // the look-up goes on in the background
    }
    char query = 0;
    if (!eventually([&] { return recv(dns, &query, 1, MSG_DONTWAIT) == 1; })) return "not asked";
    const pid_t child = in_child([&] { return keeps_descriptors_below(dns + 32); });
    return ended_well(child) ? "" : "a descriptor of the child was closed";
  });
}

/// Repeats a measurement that a loaded machine can distort.
bool succeeds_in_five_tries(const std::function<bool()>& measure) {
  for (int tries = 0; tries < 5; ++tries) {
    if (measure()) return true;
  }
  return false;
}

/// Moves the name at several points of the 1 s between two probes, and returns whether a client
/// always connects to the new address before its next probe would be due.
bool always_connects_soon_after_a_move(const Names& names) {
  sockaddr_in address = loopback(port);
  address.sin_addr.s_addr = htonl(INADDR_LOOPBACK + 1);
  bool has_connected = true;
  for (auto pause = 1500ms; pause < 2500ms && has_connected; pause += 200ms) {
    std::this_thread::sleep_for(pause);
    pollfd listener{socket(AF_INET, SOCK_STREAM, 0), POLLIN, 0};
    if (bind(listener.fd, reinterpret_cast<const sockaddr*>(&address), sizeof address) != 0 ||
        listen(listener.fd, 16) != 0)
      throw std::runtime_error("cannot listen at the new address");
    names.lead_to({"127.0.0.2"});
    has_connected = poll(&listener, 1, 750) > 0;
    names.lead_to({"127.0.0.1"});
    close(listener.fd);
  }
  return has_connected;
}

TEST(Names, AHolderPacesItsProbesOnlyWithTheServerThatItWatches) {
  with_names([](const Names& names) -> std::string {
    const Certificates certificates;
    certificates.issue("server", "DNS:" + name);
    LocalServer server(certificates.arguments());
    std::atomic<int> requests = 0;
    FaultProxy proxy(server.port(), port);
    proxy.follow([&](const std::string& /*request*/) {
      ++requests;
      return std::string();
    });
    const auto requests_during_stall = [&] {
      std::this_thread::sleep_for(2s);  // The holder begins to watch the server.
      server.pause();
      requests = 0;
      std::this_thread::sleep_for(4s);
      const int count = requests;
      server.resume();
      return count;
    };

    mcl::ClientOptions options{.restart_window = 0s, .tls = certificates.of_client()};
    options.connect_timeout = 150ms;
    options.operation_timeout = patience;
    mcl::Lock held(mcl::MemcachedClient(name, options), "held", {.timeout = 1h, .renew = false});
    until_answered([&] { held.lock(); });
    if (!succeeds_in_five_tries([&] { return requests_during_stall() <= 6; }))
      return "the stalled server is flooded";

    server.pause();
    if (!succeeds_in_five_tries([&] { return always_connects_soon_after_a_move(names); }))
      return "a new address is tried late";
    server.resume();
    return until_answered([&] { return held.extend(); }) ? "" : "the lock is lost";
  });
}

TEST(Names, AnErrorSaysWhatTheNameResolvesTo) {
  with_names([](const Names& names) -> std::string {
    LocalServer server;
    server.stop();
    names.lead_to({"127.0.1.1"});
    const auto error_at = [&](const std::string& host) {
      const auto client = patient_client(host + ":" + std::to_string(server.port()));
      return message_of<mcl::Unavailable>([&] { (void)mcl::inspect(client, "key"); });
    };
    if (error_at("127.0.0.1").contains("resolves")) return "an address is explained";
    std::string error = error_at(name);
    if (!error.contains(name + " resolves to 127.0.1.1, which is a loopback address")) return error;
    return mcl::detail::resolves_to_loopback({name, 1}) ? "" : "the name is not local";
  });
}

TEST(Names, AKeptSessionDoesNotHideANewAddress) {
  with_names([](const Names& names) -> std::string {
    const Certificates certificates;
    certificates.issue("server", "DNS:" + name);
    LocalServer server(certificates.arguments());
    const std::string address = name + ":" + std::to_string(server.port());
    const auto finds_closed_port = [](const mcl::MemcachedClient& client) {
      return message_of<mcl::Unavailable>([&] { (void)mcl::inspect(client, "key"); })
          .contains("nothing is listening");
    };

    const mcl::MemcachedClient client(address, {.tls = certificates.of_client()});
    until_answered([&] { (void)mcl::inspect(client, "key"); });
    server.pause();
    if (finds_closed_port(client)) return "the paused server refuses connections";

    // A slow lookup makes a client use the cached address, so other clients refresh the cache of
    // the process first. They have short timeouts, because the kept session is ignored after 2 s.
    names.lead_to({"127.0.0.2"});
    const mcl::ClientOptions hurried{.connect_timeout = 100ms, .operation_timeout = 100ms};
    if (!eventually([&] { return finds_closed_port(mcl::MemcachedClient(address, hurried)); }))
      return "a new client does not find the new address";

    return finds_closed_port(client) ? "" : "the old address is still used";
  });
}

TEST(Names, AWaitingHandshakeNoticesThatItsHostWasReplaced) {
  with_names([](const Names& /*names*/) -> std::string {
    const Certificates certificates;
    const sockaddr_in address = loopback(port);
    const int listener = socket(AF_INET, SOCK_STREAM, 0);
    if (bind(listener, reinterpret_cast<const sockaddr*>(&address), sizeof address) != 0 ||
        listen(listener, 1) != 0)
      return "cannot listen";
    const std::jthread host([&] {
      const int connection = accept(listener, nullptr, nullptr);
      close(listener);
      std::this_thread::sleep_for(300ms);
      const int on = 1;  // In repair mode, close() sends no packet.
      setsockopt(connection, IPPROTO_TCP, TCP_REPAIR, &on, sizeof on);
      close(connection);
    });
    mcl::ClientOptions options{.tls = certificates.of_client()};
    options.connect_timeout = 20s;
    const std::string error = message_of<mcl::Unavailable>(
        [&] { (void)mcl::inspect(mcl::MemcachedClient(name, options), "key"); });
    return error.find("no response") == std::string::npos ? "" : error;
  });
}

}  // namespace
}  // namespace names_test
