// How long running clients get no new lock after a short fault, with the default restart guard and
// with RestartGuard::pause. Cases run side by side, each at a server of its own. Exits with 1
// if a process still has no lock a minute after the fault.
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <chrono>
#include <csignal>
#include <cstdio>
#include <functional>
#include <mutex>
#include <optional>
#include <stdexcept>
#include <string>
#include <thread>
#include <vector>

#include "measure.hpp"
#include "memcachedlock/lock.hpp"
#include "support/between_processes.hpp"
#include "support/certificates.hpp"
#include "support/child.hpp"
#include "support/local_server.hpp"
#include "support/loopback.hpp"
#include "support/reserved_port.hpp"

namespace {

namespace mcl = memcachedlock;
using namespace std::chrono_literals;
using Clock = std::chrono::steady_clock;
using Seconds = std::chrono::duration<double>;
using std::this_thread::sleep_for;

const auto lease = brief ? 1s : 30s;
const auto handshake_time = brief ? 1ms : 50ms;
constexpr std::array guards{mcl::RestartGuard::known, mcl::RestartGuard::pause};

enum class Fault { restart, restart_after_long_lease, flush, killed_holder, disconnect };
struct Case {
  const char* name;
  Fault fault;
  bool has_slow_tls = false;
};
constexpr std::array cases{Case{"a restart of 0.2 s", Fault::restart},
                           Case{"the same after a lease of 6 h", Fault::restart_after_long_lease},
                           Case{"a flush", Fault::flush},
                           Case{"a killed holder", Fault::killed_holder},
                           Case{"slow TLS, connections closed", Fault::disconnect, true},
                           Case{"slow TLS, a restart of 0.2 s", Fault::restart, true}};

struct Board {
  std::atomic<bool> is_held{false};
  std::atomic<bool> is_after_fault{false};
  std::atomic<std::size_t> working{0};    // processes that got a lock before the fault
  std::atomic<std::size_t> recovered{0};  // and after it
};

/// A child that runs until this object is destroyed.
class Process {
 public:
  explicit Process(const std::function<void()>& body)
      : pid_(in_child([&] {
          body();
          return true;
        })) {
    if (pid_ < 0) throw std::runtime_error("can't fork");
  }
  ~Process() {
    kill(pid_, SIGKILL);
    waitpid(pid_, nullptr, 0);
  }
  Process(const Process&) = delete;
  Process& operator=(const Process&) = delete;

 private:
  const pid_t pid_;
};

/// Stands for a server that serves one TLS handshake after the other. A handshake takes its time
/// even if the client has given up.
class SlowRelay {
 public:
  explicit SlowRelay(int server_port) : server_(loopback(server_port)) {
    const sockaddr_in own = loopback(port_);
    setsockopt(listener_, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    if (bind(listener_, reinterpret_cast<const sockaddr*>(&own), sizeof own) != 0 ||
        listen(listener_, SOMAXCONN) != 0)
      throw std::runtime_error("the relay can't listen");
    restart(0ms);
  }
  ~SlowRelay() { close(listener_); }
  SlowRelay(const SlowRelay&) = delete;
  SlowRelay& operator=(const SlowRelay&) = delete;

  [[nodiscard]] std::string address() const { return "127.0.0.1:" + std::to_string(port_); }

  /// Closes all connections. Each later handshake takes `time`.
  void restart(Clock::duration time) {
    process_.emplace([&] {
      for (int client = 0; (client = accept(listener_, nullptr, nullptr)) >= 0;)
        std::thread(&SlowRelay::serve, this, client, time).detach();
    });
  }

 private:
  static constexpr int on = 1;

  void serve(int client, Clock::duration time) {
    const int server = socket(AF_INET, SOCK_STREAM, 0);
    char first = 0;
    if (recv(client, &first, 1, MSG_PEEK) == 1) {
      // The relay connects only afterwards, because memcached spins while it waits for a handshake.
      std::this_thread::sleep_until(enqueue_handshake(time));
      if (connect(server, reinterpret_cast<const sockaddr*>(&server_), sizeof server_) == 0)
        pass_on(client, server);
    }
    close(client);
    close(server);
  }

  Clock::time_point enqueue_handshake(Clock::duration time) {
    const std::lock_guard lock(mutex_);
    return busy_until_ = std::max(busy_until_, Clock::now()) + time;
  }

  static void pass_on(int client, int server) {
    std::array ends{pollfd{client, POLLIN, 0}, pollfd{server, POLLIN, 0}};
    for (const pollfd& end : ends) setsockopt(end.fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    std::array<char, 16'384> bytes{};
    while (poll(ends.data(), ends.size(), -1) > 0) {
      const bool is_request = ends[0].revents != 0;
      const ssize_t count = recv(is_request ? client : server, bytes.data(), bytes.size(), 0);
      if (count <= 0) return;
      send(is_request ? server : client, bytes.data(), static_cast<std::size_t>(count),
           MSG_NOSIGNAL);
    }
  }

  const sockaddr_in server_;
  const int port_ = reserve_port();
  const int listener_ = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  std::mutex mutex_;
  Clock::time_point busy_until_{};
  std::optional<Process> process_;
};

bool lock_once(const mcl::MemcachedClient& client, const std::string& key,
               const mcl::LockOptions& options) {
  try {
    mcl::Lock lock(client, key, options);
    const std::lock_guard held(lock);
    return true;
  } catch (const mcl::Unavailable&) {
    return false;
  }
}

/// Each thread locks a key of its own again and again, or the key of a holder that was killed.
void work(const Case& one, const mcl::MemcachedClient& client, const mcl::LockOptions& options,
          Board& board) {
  std::atomic<bool> has_worked = false;
  std::atomic<bool> has_recovered = false;
  const auto loop = [&](const std::string& own_key) {
    for (;; sleep_for(one.has_slow_tls ? 200ms : 10ms)) {
      const bool is_after = board.is_after_fault;
      if (!lock_once(client, is_after && board.is_held ? "held" : own_key, options)) continue;
      if (!has_worked.exchange(true)) ++board.working;
      if (is_after && !has_recovered.exchange(true)) ++board.recovered;
    }
  };
  std::vector<std::jthread> threads(one.has_slow_tls && !brief ? 16 : 1);
  for (std::size_t at = 0; at < threads.size(); ++at)
    threads[at] = std::jthread(loop, std::to_string(getpid()) + "-" + std::to_string(at));
}

void hold(mcl::Lock lock, Board& board) {
  const std::lock_guard held(lock);
  board.is_held = true;
  for (;;) pause();
}

/// Returns the time from the start of the fault until each process has had a new lock.
std::optional<Seconds> measure(const Case& one, mcl::RestartGuard guard,
                               const Certificates& certificates) {
  LocalServer server(one.has_slow_tls ? certificates.arguments() : std::vector<std::string>());
  std::optional<SlowRelay> relay;
  mcl::ClientOptions options{.restart_window = lease};
  if (brief) options.connect_timeout = options.operation_timeout = 20s;
  if (one.has_slow_tls) {
    relay.emplace(server.port());
    options.tls = certificates.of_client();
  }
  const auto client = [&] {
    return mcl::MemcachedClient(relay ? relay->address() : server.address(), options);
  };
  if (one.fault == Fault::restart_after_long_lease &&
      !ended_well(in_child([&] { return lock_once(client(), "job", {.timeout = 6h}); })))
    return std::nullopt;

  const Shared<Board> board;
  const std::size_t busy_processes = brief ? 2 : 8;
  std::vector<std::optional<Process>> processes(one.has_slow_tls ? busy_processes : 1);
  for (auto& process : processes)
    process.emplace(
        [&] { work(one, client(), {.timeout = lease, .restart_guard = guard}, *board); });
  if (!eventually([&] { return board->working == processes.size(); })) return std::nullopt;
  if (!brief) sleep_for(2s);
  std::optional<Process> holder;
  if (one.fault == Fault::killed_holder) {
    holder.emplace([&] { hold(mcl::Lock(client(), "held", {.timeout = lease}), *board); });
    if (!eventually([&] { return board->is_held.load(); })) return std::nullopt;
  }

  const bool restarts = one.fault == Fault::restart || one.fault == Fault::restart_after_long_lease;
  const auto began = Clock::now();
  holder.reset();
  if (one.fault == Fault::flush) server.ask("flush_all");
  if (restarts) server.stop();
  if (relay) relay->restart(handshake_time);
  if (restarts) {
    sleep_for(200ms);
    server.start();
  }
  board->is_after_fault = true;
  if (!eventually([&] { return board->recovered == processes.size(); })) return std::nullopt;
  return Clock::now() - began;
}

}  // namespace

int main() {
  const Certificates certificates;
  using Row = std::array<std::optional<Seconds>, guards.size()>;
  const Shared<std::array<Row, cases.size()>> table;
  std::vector<pid_t> children;
  bool have_recovered = true;
  for (std::size_t row = 0; row < cases.size(); ++row) {
    for (std::size_t column = 0; column < guards.size(); ++column) {
      const pid_t child = in_child([&] {
        auto& outage = table->at(row).at(column);
        outage = measure(cases.at(row), guards.at(column), certificates);
        return outage.has_value();
      });
      // The cases with TLS take turns, because together they would measure the processor.
      if (cases.at(row).has_slow_tls && !brief) {
        have_recovered &= ended_well(child);
      } else {
        children.push_back(child);
      }
    }
  }
  for (const pid_t child : children) have_recovered &= ended_well(child);

  std::printf("%-30s %8s %8s\n", "seconds without new locks", "default", "pause");
  for (std::size_t row = 0; row < cases.size(); ++row) {
    std::printf("%-30s", cases.at(row).name);
    for (const auto& outage : table->at(row)) {
      if (outage) {
        std::printf(" %8.1f", outage->count());
      } else {
        std::printf(" %8s", "NO LOCK");
      }
    }
    std::puts("");
  }
  return have_recovered ? 0 : 1;
}
