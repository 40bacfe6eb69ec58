// lock + unlock of a free key, beside the bare commands of memcached, all on one private server:
//   add_delete      the unsafe minimum: one round trip each
//   add_get_delete  what other libraries do
//   raw             the protocol's own commands, pipelined by hand on a socket
//   same            these commands through libmemcached, and nothing else; also with removals
//                   that are not awaited, which is the least that unlock() can cost
//   lock            this library: by unlock(), which waits for no answer, and by release()
//   re-entry        an RLock that its owner holds already: no request
//   two keys        by bare commands, and as a set of locks
//   majority        a MajorityLock, on three other servers
//
// Some of them run again over Unix sockets, after 200 us of work, and with answers that come 2 ms
// later, as over a network. Peers run too, if there are any (add_peers). The sides take turns in
// short pieces, so that a change of the machine's speed affects all alike. The table at the end
// compares their medians.
#include <benchmark/benchmark.h>
#include <libmemcached-1.0/memcached.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <cstdio>
#include <cstdlib>
#include <functional>
#include <map>
#include <memory>
#include <new>
#include <string>
#include <string_view>
#include <thread>
#include <utility>
#include <vector>

#include "measure.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "sides.hpp"
#include "support/fault_proxy.hpp"
#include "support/local_server.hpp"

namespace {
thread_local long allocations = 0;
}  // namespace

// Counts allocations, but not those by malloc(), as of libmemcached and libc. If these
// functions were inlined, g++ 12 would report a mismatch between `new` and free().
[[gnu::noinline]] void* operator new(std::size_t size) {
  ++allocations;
  if (void* memory = std::malloc(size)) return memory;  // NOLINT
  throw std::bad_alloc();
}
[[gnu::noinline]] void operator delete(void* memory) noexcept { std::free(memory); }   // NOLINT
void operator delete(void* memory, std::size_t) noexcept { operator delete(memory); }  // NOLINT

namespace {

namespace mcl = memcachedlock;

LocalServer& server() {
  static LocalServer instance;
  return instance;
}

LocalServer& socket_server() {
  static LocalServer instance({}, LocalServer::Listen::unix_socket);
  return instance;
}

/// Returns a new key with the library's prefix, for the sides that send bare commands.
std::string new_prefixed_key() { return "memcachedlock:" + new_key(); }

constexpr std::string_view item_key = "memcachedlock:^server";
// As long as a lock's record.
constexpr std::string_view value =
    "mcl2 1764057634 +0123456789abcdef0123456789abcdef.1000:x:30000:1764057634:0:1764057600123:-:"
    "-@localhost:10000:10000";

void expect(bool well) {
  if (!well) {
    std::fprintf(stderr, "a command failed\n");
    std::exit(1);
  }
}

std::uint16_t port_of(const std::string& address) {
  return static_cast<std::uint16_t>(std::stoi(address.substr(address.find(':') + 1)));
}

class Bare {
 public:
  explicit Bare(const std::string& address) : handle_(memcached_create(nullptr)) {
    if (address.front() == '/') {
      memcached_server_add_unix_socket(handle_, address.c_str());
    } else {
      memcached_server_add(handle_, "127.0.0.1", port_of(address));
    }
    memcached_behavior_set(handle_, MEMCACHED_BEHAVIOR_TCP_NODELAY, 1);
  }
  ~Bare() { memcached_free(handle_); }
  Bare(const Bare&) = delete;
  Bare& operator=(const Bare&) = delete;

  void add() {
    expect(memcached_add(handle_, key_.data(), key_.size(), value.data(), value.size(), 31, 0) ==
           MEMCACHED_SUCCESS);
  }
  void get() {
    std::size_t length = 0;
    std::uint32_t flags = 0;
    memcached_return_t code{};
    char* found = memcached_get(handle_, key_.data(), key_.size(), &length, &flags, &code);
    expect(found != nullptr);
    std::free(found);  // NOLINT: libmemcached's
  }
  void remove() {
    expect(memcached_delete(handle_, key_.data(), key_.size(), 0) == MEMCACHED_SUCCESS);
  }

 private:
  memcached_st* handle_;
  const std::string key_ = new_prefixed_key();
};

/// Sends the same requests as this library, by libmemcached alone, for one key or several.
class Same {
 public:
  Same(const std::string& address, std::size_t key_count)
      : handle_(memcached_create(nullptr)), keys_(key_count), cas_(key_count) {
    std::generate(keys_.begin(), keys_.end(), new_prefixed_key);
    memcached_server_add(handle_, "127.0.0.1", port_of(address));
    memcached_behavior_set(handle_, MEMCACHED_BEHAVIOR_TCP_NODELAY, 1);
    memcached_behavior_set(handle_, MEMCACHED_BEHAVIOR_SUPPORT_CAS, 1);
    for (const std::string_view one : keys_) add_name(one);
    add_name(item_key);
  }
  ~Same() { memcached_free(handle_); }
  Same(const Same&) = delete;
  Same& operator=(const Same&) = delete;

  /// `awaits`: whether the removals wait for their answers.
  void acquire_and_release(bool awaits) {
    memcached_behavior_set(handle_, MEMCACHED_BEHAVIOR_NOREPLY, 1);
    for (const std::string_view one : keys_) {
      expect(memcached_add(handle_, one.data(), one.size(), value.data(), value.size(), 31, 0) ==
             MEMCACHED_SUCCESS);
    }
    memcached_behavior_set(handle_, MEMCACHED_BEHAVIOR_NOREPLY, 0);
    expect(memcached_mget(handle_, names_.data(), lengths_.data(), names_.size()) ==
           MEMCACHED_SUCCESS);
    memcached_result_st result;
    memcached_result_create(handle_, &result);
    memcached_return_t code{};
    while (memcached_fetch_result(handle_, &result, &code) != nullptr) {
      const std::string_view name(memcached_result_key_value(&result),
                                  memcached_result_key_length(&result));
      for (std::size_t at = 0; at < keys_.size(); ++at) {
        if (keys_[at] == name) cas_[at] = memcached_result_cas(&result);
      }
    }
    memcached_result_free(&result);
    memcached_behavior_set(handle_, MEMCACHED_BEHAVIOR_NOREPLY, awaits ? 0 : 1);
    for (std::size_t at = 0; at < keys_.size(); ++at) {
      expect(memcached_cas(handle_, keys_[at].data(), keys_[at].size(), "", 0, 2592001, 0,
                           cas_[at]) == MEMCACHED_SUCCESS);
    }
  }

 private:
  void add_name(std::string_view name) {
    names_.push_back(name.data());
    lengths_.push_back(name.size());
  }
  memcached_st* handle_;
  std::vector<std::string> keys_;
  std::vector<std::uint64_t> cas_;
  std::vector<const char*> names_;
  std::vector<std::size_t> lengths_;
};

int connect_to(const std::string& address) {
  const int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  sockaddr_in place{};
  place.sin_family = AF_INET;
  place.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  place.sin_port = htons(port_of(address));
  expect(connect(fd, reinterpret_cast<sockaddr*>(&place), sizeof place) == 0);
  return fd;
}

class Raw {
 public:
  explicit Raw(const std::string& address) : fd_(connect_to(address)) {
    const int on = 1;
    setsockopt(fd_, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    acquire_ = "add " + key_ + " 0 31 " + std::to_string(value.size()) + " noreply\r\n" +
               std::string(value) + "\r\ngets " + key_ + " " + std::string(item_key) + "\r\n";
  }
  ~Raw() { close(fd_); }
  Raw(const Raw&) = delete;
  Raw& operator=(const Raw&) = delete;

  void acquire_and_release() {
    const std::string_view held = ask(acquire_, "END\r\n");
    const auto line = held.substr(0, held.find("\r\n"));
    const std::string cas(line.substr(line.rfind(' ') + 1));
    release_ = "cas ";
    release_ += key_;
    release_ += " 0 2592001 0 " + cas + "\r\n\r\n";
    expect(ask(release_, "\r\n") == "STORED\r\n");
  }

 private:
  std::string_view ask(const std::string& command, std::string_view end) {
    expect(send(fd_, command.data(), command.size(), MSG_NOSIGNAL) ==
           static_cast<ssize_t>(command.size()));
    std::size_t size = 0;
    while (size < end.size() || std::string_view(buffer_, size).substr(size - end.size()) != end) {
      const ssize_t count = recv(fd_, buffer_ + size, sizeof buffer_ - size, 0);
      expect(count > 0);
      size += static_cast<std::size_t>(count);
    }
    return {buffer_, size};
  }
  int fd_;
  const std::string key_ = new_prefixed_key();
  std::string acquire_;
  std::string release_;
  char buffer_[4096]{};
};

/// Stands between a client and the server, and counts the round trips.
class Relay {
 public:
  Relay() : listener_(socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0)) {
    sockaddr_in place{};
    place.sin_family = AF_INET;
    place.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    socklen_t length = sizeof place;
    expect(bind(listener_, reinterpret_cast<sockaddr*>(&place), length) == 0 &&
           listen(listener_, 8) == 0 &&
           getsockname(listener_, reinterpret_cast<sockaddr*>(&place), &length) == 0);
    address_ = "127.0.0.1:" + std::to_string(ntohs(place.sin_port));
    thread_ = std::thread([this] { run(); });
  }
  ~Relay() {
    shutdown(listener_, SHUT_RDWR);
    thread_.join();
    close(listener_);
  }
  Relay(const Relay&) = delete;
  Relay& operator=(const Relay&) = delete;

  [[nodiscard]] const std::string& address() const { return address_; }
  [[nodiscard]] int round_trips() const { return round_trips_; }

 private:
  /// The library's background thread has a connection of its own.
  void run() {
    std::vector<std::jthread> links;
    for (int client = 0; (client = accept(listener_, nullptr, nullptr)) >= 0;) {
      links.emplace_back([this, client] { pass(client); });
    }
  }
  void pass(int client) {
    const int memcached = connect_to(server().address());
    const int on = 1;
    setsockopt(memcached, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    bool answered = true;
    for (bool open = true; open;) {
      pollfd sides[] = {{client, POLLIN, 0}, {memcached, POLLIN, 0}, {listener_, 0, 0}};
      expect(poll(sides, 3, -1) > 0);
      open = sides[2].revents == 0;  // until the listener is shut down
      for (int side = 0; side < 2 && open; ++side) {
        if (sides[side].revents == 0) continue;
        char buffer[4096];
        const ssize_t count = recv(sides[side].fd, buffer, sizeof buffer, 0);
        open = count > 0;
        if (!open) break;
        if (side == 0 && std::exchange(answered, false)) ++round_trips_;
        if (side == 1) answered = true;
        expect(send(sides[1 - side].fd, buffer, static_cast<std::size_t>(count), MSG_NOSIGNAL) ==
               count);
      }
    }
    close(client);
    close(memcached);
  }

  int listener_;
  std::string address_;
  std::atomic<int> round_trips_{0};
  std::thread thread_;
};

/// Makes a function that locks and unlocks once. Each such function has keys of its own.
using Maker = std::function<std::function<void()>(const std::string& address)>;

Maker same_side(std::size_t key_count, bool awaits) {
  return [key_count, awaits](const std::string& address) {
    return [awaits, same = std::make_shared<Same>(address, key_count)] {
      same->acquire_and_release(awaits);
    };
  };
}

/// `awaits`: whether the release waits for its answer.
Maker lock_side(mcl::Protocol protocol, bool awaits = false) {
  return [protocol, awaits](const std::string& address) {
    mcl::ClientOptions options;
    options.protocol = protocol;
    return [awaits,
            lock = std::make_shared<mcl::Lock>(mcl::MemcachedClient(address, options), new_key())] {
      lock->lock();
      if (awaits) {
        expect(lock->release() == mcl::Release::released);
      } else {
        lock->unlock();
      }
    };
  };
}

/// Locks and unlocks a lock that its owner already holds.
std::function<void()> reentry_side(const std::string& address) {
  const mcl::MemcachedClient client(address);
  const std::string key = new_key();
  const auto outer = std::make_shared<mcl::RLock>(client, key);
  outer->lock();
  return [outer, inner = std::make_shared<mcl::RLock>(client, key)] {
    inner->lock();
    expect(inner->release() == mcl::Release::released);
  };
}

/// Returns a function that locks and unlocks once.
template <class Lockable>
std::function<void()> pair_of(std::shared_ptr<Lockable> lock) {
  return [lock] {
    lock->lock();
    lock->unlock();
  };
}

std::function<void()> majority_side(const std::string& /*address*/) {
  const std::chrono::seconds lease(brief ? 1 : 30);
  static const std::array<LocalServer, 3> three;
  static const mcl::MemcachedClient client(
      three[0].address() + "," + three[1].address() + "," + three[2].address(),
      {.restart_window = lease});
  const auto once = pair_of(
      std::make_shared<mcl::MajorityLock>(client, new_key(), mcl::LockOptions{.timeout = lease}));
  once();  // the first one waits for the restart guard
  return once;
}

/// Returns an address at which the answers of the server at `port` come 2 ms later.
std::string delayed(int port) {
  static std::map<int, FaultProxy> proxies;
  FaultProxy& proxy = proxies.try_emplace(port, port).first->second;
  proxy.arm({.fault = FaultProxy::Fault::delay_reply, .pause = std::chrono::milliseconds(2)});
  return proxy.address();
}

struct Contestant {
  std::string name;
  Maker make;
  bool counted = true;                     // whether its commands and round trips are
  std::string yardstick = "add + delete";  // to which it is compared
  std::chrono::nanoseconds work{0};        // whose time is subtracted
};

/// Adds flock and the peers whose addresses are in the environment: POSTGRES is a connection
/// string, REDIS_SOCKET is a path, and REDIS_PORT is a port on the loopback.
void add_peers(std::vector<Contestant>& all) {
  const auto add = [&](const char* name, auto make, auto... arguments) {
    all.push_back(
        {name, [=](const std::string&) { return pair_of<Side>(make(arguments...)); }, false});
  };
  add("flock on a local file", flock_side);
#ifdef WITH_PQXX
  if (const char* postgres = std::getenv("POSTGRES")) {
    add("PostgreSQL advisory lock, Unix socket", advisory_side, postgres);
  }
#endif
#ifdef WITH_HIREDIS
  if (const char* path = std::getenv("REDIS_SOCKET")) {
    add("Redis SET NX PX + script, Unix socket", redis_side, path);
  }
  if (const char* port = std::getenv("REDIS_PORT")) {
    const auto make = [port](const std::string&) {
      return pair_of<Side>(redis_side(delayed(std::stoi(port))));
    };
    all.push_back({"Redis SET NX PX + script, 2 ms away", make, false, "add + delete, 2 ms away"});
  }
#endif
}

Maker on_socket(const Maker& make) {
  return [make](const std::string&) { return make(socket_server().address()); };
}

/// Locks after the processor has done other work, whose time is not counted.
constexpr std::chrono::microseconds work{200};
Maker after_work(const Maker& make) {
  return [make](const std::string& address) {
    return [once = make(address)] {
      const auto end = std::chrono::steady_clock::now() + work;
      while (std::chrono::steady_clock::now() < end) {
      }
      once();
    };
  };
}

Maker far_away(const Maker& make) {
  return [make](const std::string&) { return make(delayed(server().port())); };
}

std::vector<Contestant> all_contestants() {
  std::vector<Contestant> all{
      {"add + delete",
       [](const std::string& address) {
         return [bare = std::make_shared<Bare>(address)] {
           bare->add();
           bare->remove();
         };
       }},
      {"add + get + delete",
       [](const std::string& address) {
         return [bare = std::make_shared<Bare>(address)] {
           bare->add();
           bare->get();
           bare->remove();
         };
       }},
      {"by hand on a socket",
       [](const std::string& address) {
         return [raw = std::make_shared<Raw>(address)] { raw->acquire_and_release(); };
       }},
      {"the same through libmemcached", same_side(1, true)},
      {"memcachedlock, text", lock_side(mcl::Protocol::text)},
      {"memcachedlock, release()", lock_side(mcl::Protocol::text, true)},
      {"memcachedlock, binary", lock_side(mcl::Protocol::binary)},
      {"memcachedlock, re-entry", reentry_side},
      {"memcachedlock, majority", majority_side, false},
      {"libmemcached, removal not awaited", same_side(1, false)},
      {"libmemcached, that for two keys", same_side(2, false)},
      {"memcachedlock, a set of two", [](const std::string& address) {
         const std::vector<std::string> keys{new_key(), new_key()};
         return pair_of(std::make_shared<mcl::LockSet>(mcl::MemcachedClient(address), keys));
       }}};
  const std::vector plain(all.begin(), all.begin() + 6);
  const auto add_again = [&](const std::string& where, auto change,
                             std::chrono::nanoseconds uncounted = {}) {
    for (const std::size_t one : {0U, 4U, 5U}) {
      all.push_back({plain[one].name + where, change(plain[one].make), false, plain[0].name + where,
                     uncounted});
    }
  };
  add_again(", after work", after_work, work);
  add_again(", Unix socket", on_socket);
  add_again(", 2 ms away", far_away);
  add_peers(all);
  return all;
}

const std::vector<Contestant>& contestants() {
  static const std::vector<Contestant> all = all_contestants();
  return all;
}

void lock_and_unlock(benchmark::State& state, const Contestant& named) {
  const auto once = named.make(server().address());
  once();  // makes the first contact
  for (auto _ : state) once();
}

/// The reads, stores and deletions that the server has counted.
long commands() { return server().counted({"cmd_get", "cmd_set", "delete_hits", "delete_misses"}); }

struct Cost {
  double commands;
  double round_trips;
  double allocations;
};

Cost cost_of(const Contestant& named) {
  const int times = brief ? 10 : 1000;
  const Relay relay;
  const auto once = named.make(relay.address());
  for (int i = 0; i < 10; ++i) once();  // connects, and allocates what is used again
  const long commands_before = commands();
  const int trips_before = relay.round_trips();
  const long allocations_before = allocations;
  for (int i = 0; i < times; ++i) once();
  const long allocated = allocations - allocations_before;
  return {static_cast<double>(commands() - commands_before) / times,
          static_cast<double>(relay.round_trips() - trips_before) / times,
          static_cast<double>(allocated) / times};
}

/// Remembers each repetition's time, for the table.
class Medians : public benchmark::ConsoleReporter {
 public:
  void ReportRuns(const std::vector<Run>& runs) override {
    for (const Run& run : runs) {
      if (run.run_type == Run::RT_Iteration) {
        times_[run.run_name.function_name].push_back(run.GetAdjustedRealTime());
      }
    }
  }
  [[nodiscard]] std::size_t size() const { return times_.size(); }
  [[nodiscard]] double median(const std::string& name) {
    std::vector<double>& times = times_.at(name);
    std::nth_element(times.begin(), times.begin() + static_cast<long>(times.size() / 2),
                     times.end());
    return times[times.size() / 2];
  }

 private:
  std::map<std::string, std::vector<double>> times_;
};

}  // namespace

int main(int argc, char** argv) {
  std::vector<char*> arguments(argv, argv + argc);
  std::string repetitions = brief ? "--benchmark_repetitions=1" : "--benchmark_repetitions=15";
  std::string interleaved = "--benchmark_enable_random_interleaving=true";
  std::string shortest = brief ? "--benchmark_min_time=0.001" : "--benchmark_min_time=0.1";
  for (std::string* argument : {&repetitions, &interleaved, &shortest}) {
    arguments.insert(arguments.begin() + 1, argument->data());
  }
  int count = static_cast<int>(arguments.size());
  benchmark::Initialize(&count, arguments.data());
  for (const Contestant& named : contestants()) {
    benchmark::RegisterBenchmark(named.name.c_str(), [&](benchmark::State& state) {
      lock_and_unlock(state, named);
    })->UseRealTime();  // or a side that mostly waits would run for seconds
  }
  Medians medians;
  benchmark::RunSpecifiedBenchmarks(&medians);
  if (medians.size() < contestants().size()) {
    std::puts("no table, which compares all with the first: not all were run");
    return 0;
  }

  const double by_hand = medians.median(contestants()[2].name);
  std::printf("%-38s %8s %12s %8s %9s %12s %12s\n", "lock + unlock of a free key", "us",
              "add+delete=1", "raw=1", "commands", "round trips", "allocations");
  for (const Contestant& named : contestants()) {
    const auto work_ns = static_cast<double>(named.work.count());
    const double time = medians.median(named.name) - work_ns;
    std::printf("%-38s %8.2f %12.3f %8.3f", named.name.c_str(), time / 1000,
                time / (medians.median(named.yardstick) - work_ns), time / by_hand);
    if (named.counted) {
      const Cost cost = cost_of(named);
      std::printf(" %9.2f %12.2f %12.2f", cost.commands, cost.round_trips, cost.allocations);
    }
    std::printf("\n");
  }
  std::printf("(a get of two keys counts as two commands)\n");
  return 0;
}
