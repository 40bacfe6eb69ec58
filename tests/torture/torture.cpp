// Workers in several processes acquire and release locks, and record what they see. Meanwhile a
// nemesis disturbs the workers, the servers and the network. Afterwards the history is checked.
//
//   torture SECONDS SEED DIRECTORY [datagrams|moves|majority|tls|sasl]
//       Prints the faults and the results, and exits with 1 if a promise was broken.
//       `datagrams`: only datagrams are disturbed, which leaves time for more locks. No key that a
//       client waits for may be free for longer than a lease.
//       `moves`: all faults, while the server list changes again and again. The process that moves
//       it dies at any of its steps. Workers start with the old list, the new one, or the next.
//       `majority`: all faults, and every key is that of a MajorityLock.
//       `tls`: TLS, short network timeouts and frequent stalls. No response may be misread.
//       `sasl`: the same with authentication.
//   torture worker SERVERS SEED FILE MODE            started for each worker
//   torture mover SERVERS TO                         started for each move
#include <fcntl.h>
#include <netinet/in.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <fstream>
#include <map>
#include <memory>
#include <optional>
#include <random>
#include <regex>
#include <stdexcept>
#include <string>
#include <thread>
#include <vector>

#include "history.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "support/certificates.hpp"
#include "support/fault_proxy.hpp"
#include "support/local_server.hpp"
#include "support/lock_once.hpp"
#include "support/loopback.hpp"
#include "support/patient_client.hpp"
#include "support/sasl_server.hpp"
#include "torture/bad_datagrams.hpp"

namespace {

namespace mcl = memcachedlock;
using namespace std::chrono_literals;
using std::chrono::milliseconds;
using std::chrono::nanoseconds;

constexpr int servers = 3;
constexpr int processes = 4;
constexpr int threads_each = 3;
constexpr int keys = 24;
constexpr milliseconds max_lease{1'500};
constexpr milliseconds max_wait{1'500};
constexpr milliseconds patient_wait{30'000};  // if only datagrams are disturbed
constexpr milliseconds request_limit{200};
#ifdef MCL_CHECK_MUTEX_ORDER  // The sanitizer presets define this, and their workers are slow.
constexpr milliseconds tls_request_limit{300};
#else
constexpr milliseconds tls_request_limit{60};
#endif
constexpr milliseconds max_stop{2'500};
// How much longer than its limit a wait may take: requests under way, a stop of the process, a busy
// machine.
constexpr auto allowance = 20s;
constexpr auto busy = 3s;  // for a busy machine

std::int64_t now() {
  return nanoseconds(std::chrono::steady_clock::now().time_since_epoch()).count();
}

milliseconds longest_wait(const std::string& mode) {
  return mode == "datagrams" ? patient_wait : max_wait;
}

using Random = std::mt19937;

template <class T>
T pick(Random& random, T low, T high) {
  return std::uniform_int_distribution<T>(low, high)(random);
}

// ---- worker ------------------------------------------------------------------------------------

std::atomic<bool> ending{false};
std::atomic<bool> outdated{false};  // this worker's server list is

std::atomic<bool> expects_only_timeouts{false};

/// A stall can cause only timeouts, so any other error shows that a response was misread.
void check_error(std::string_view text) {
  const auto has = [&](std::string_view part) { return text.find(part) != std::string_view::npos; };
  const bool is_timeout = has("no response") || has("were in use");
  if (!expects_only_timeouts || is_timeout) return;
  std::fprintf(stderr, "VIOLATION unexpected error: %s\n", std::string(text).c_str());
  std::abort();
}

/// Writes the history. Each line is one write(), so that it survives a SIGKILL.
class Writer : public mcl::Observer {
 public:
  explicit Writer(const char* file)
      : fd_(open(file, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600)) {
    if (fd_ < 0) throw std::runtime_error("cannot write the history");
  }
  ~Writer() override { close(fd_); }
  Writer(const Writer&) = delete;
  Writer& operator=(const Writer&) = delete;

  template <class... Words>
  void line(char step, const std::string& id, const Words&... words) {
    std::string text{step};
    text += ' ' + id;
    ((text += ' ' + to_text(words)), ...);
    text += '\n';
    if (write(fd_, text.data(), text.size()) < 0) std::abort();
  }
  void on_event(const mcl::Event& event) override {
    if (event.kind == mcl::EventKind::unavailable || event.kind == mcl::EventKind::servers_differ)
      check_error(event.detail);
    if (event.kind == mcl::EventKind::lost) {
      line('X', std::to_string(getpid()), std::string(event.key), event.token.to_string(), now());
    }
  }

 private:
  static std::string to_text(const std::string& text) { return text; }
  static std::string to_text(std::int64_t number) { return std::to_string(number); }
  int fd_;
};

struct Conflict {};

class Worker {
 public:
  Worker(const mcl::MemcachedClient& client, Writer& writer, unsigned seed, const std::string& mode)
      : client_(client),
        writer_(writer),
        max_wait_(longest_wait(mode)),
        only_majority_(mode == "majority"),
        random_(seed),
        name_(std::to_string(getpid()) + "." + std::to_string(seed) + ".") {}

  void run() {
    while (!ending && !outdated) {
      // Half of the attempts want one of three keys, so that these are contended.
      key_ = "key" + std::to_string(pick(random_, 0, pick(random_, 0, 1) == 0 ? 2 : keys - 1));
      options_ = {};
      options_.timeout = milliseconds(pick<std::int64_t>(random_, 300, max_lease.count()));
      options_.interval = 20ms;
      options_.renew = pick(random_, 0, 1) == 0;
      options_.restart_guard = mcl::RestartGuard::strict;
      // By its last digit a key is exclusive, has readers, has slots, or is that of a MajorityLock.
      const char kind = only_majority_ ? '9' : key_.back();
      if (kind == '1' || kind == '4' || kind == '7') {
        if (pick(random_, 0, 3) != 0) options_.mode = mcl::Mode::shared;
        attempt_lock();
        continue;
      }
      if (kind == '2' || kind == '5' || kind == '8') {
        if (pick(random_, 0, 7) != 0) options_.slots = 3;
        attempt_lock();
        continue;
      }
      if (kind == '9') {
        attempt_majority();
        continue;
      }
      switch (pick(random_, 0, 4)) {
        case 4:
          attempt_pair();
          break;
        case 0:
          attempt_rlock();
          break;
        case 1:
          attempt_zlock();
          break;
        default:
          attempt_lock();
      }
    }
  }

 private:
  [[nodiscard]] std::string next_id() { return name_ + std::to_string(++count_); }
  /// Returns Attempt::slots of the present attempt.
  [[nodiscard]] std::int64_t slots() const {
    return options_.mode == mcl::Mode::shared ? 0 : options_.slots;
  }

  /// Acquires the lock in one of several ways, and records the result under `id`.
  template <class AnyLock>
  bool take(AnyLock& lock, const std::string& id) {
    const milliseconds limit(pick<std::int64_t>(random_, 0, max_wait_.count()));
    writer_.line('I', id, key_, now(), nanoseconds(limit).count(), slots());
    try {
      bool got = false;
      if (pick(random_, 0, 3) == 0) {
        got = lock.try_lock();
      } else if (pick(random_, 0, 7) == 0) {
        std::stop_source stop;
        std::jthread canceller([&stop, limit](const std::stop_token& done) {
          const auto end = std::chrono::steady_clock::now() + limit;
          while (!done.stop_requested() && std::chrono::steady_clock::now() < end) {
            std::this_thread::sleep_for(1ms);
          }
          stop.request_stop();
        });
        lock.lock(stop.get_token());
        got = true;
      } else {
        got = lock.try_lock_for(limit);
      }
      if (const std::int64_t time = now(); got && lock.owns_lock()) {
        write_acquired(id, time, lock.lease());
        return true;
      }
      if (got) lock.unlock();  // unprotected, or its lease has ended
    } catch (const mcl::ServersDiffer&) {
      outdated = true;
    } catch (const mcl::ServerError& error) {
      check_error(error.what());
    } catch (const mcl::Error&) {
    }
    writer_.line('F', id, now());
    return false;
  }

  /// `time` was read before the lock was found held, because the process may be stopped in between.
  void write_acquired(const std::string& id, std::int64_t time, const mcl::Lease& lease) {
    writer_.line('A', id, time, lease.fencing_token().to_string(), lease_end(lease));
  }
  /// The clock is read first, so that the recorded end is never later than the one that the holder
  /// saw.
  static std::int64_t lease_end(const mcl::Lease& lease) {
    const std::int64_t time = now();
    return time + nanoseconds(lease.remaining()).count();
  }

  void hold(const std::string& id, const mcl::Lease& lease) {
    const int kind = pick(random_, 0, 99);
    const auto time = kind < 70   ? 0us
                      : kind < 99 ? std::chrono::microseconds(pick(random_, 100, 4'000))
                                  : std::chrono::microseconds(pick(random_, 4'000, 1'800'000));
    const auto end = std::chrono::steady_clock::now() + time;
    while (std::chrono::steady_clock::now() < end && !lease.lost().stop_requested()) {
      std::this_thread::sleep_for(std::min<nanoseconds>(1ms, time));
    }
    if (time > 0us) {
      if (lease.owns_lock()) {
        writer_.line('E', id, lease_end(lease));
      } else {
        writer_.line('L', id, now());
      }
    }
  }

  /// Calls release() or unlock(), and returns the outcome for the history.
  template <class AnyLock>
  std::string release(AnyLock& lock) {
    if (pick(random_, 0, 1) == 0 && lock.owns_lock()) {
      lock.unlock();
      return "unlocked";
    }
    const mcl::Release outcome = lock.release();
    return outcome == mcl::Release::released ? "released"
           : outcome == mcl::Release::lost   ? "lost"
                                             : "unavailable";
  }

  template <class AnyLock>
  void give_up(AnyLock& lock, const std::string& id) {
    writer_.line('R', id, now());
    const std::string outcome = release(lock);
    writer_.line('O', id, now(), outcome);
  }

  template <class AnyLock>
  void work(AnyLock& lock, const std::string& id) {
    hold(id, lock.lease());
    if (pick(random_, 0, 9) == 0) {
      try {
        if (lock.extend()) {
          writer_.line('E', id, lease_end(lock.lease()));
        } else {
          writer_.line('L', id, now());
        }
      } catch (const mcl::Error&) {  // the lease is as it was
      }
    }
  }

  void attempt_lock() {
    mcl::Lock lock(client_, key_, options_);
    const std::string id = next_id();
    if (!take(lock, id)) return;
    work(lock, id);
    give_up(lock, id);
  }

  void attempt_pair() {
    const std::string other = "key" + std::to_string(3 * pick(random_, 0, (keys - 1) / 3));
    mcl::LockSet set(client_, {key_, other}, options_);
    attempt_all(set, set.keys());
  }

  /// Records the lock at each server as a key of its own, because two holders have one in
  /// common. If the tokens of each rise, fence() refuses all late writers, and no holder.
  void attempt_majority() {
    if (pick(random_, 0, 3) == 0) options_.mode = mcl::Mode::shared;
    mcl::MajorityLock lock(client_, key_, options_);
    attempt_all(lock, {key_, "^1^" + key_, "^2^" + key_});
  }

  /// Records each fencing token of the set as an attempt of its own.
  void attempt_all(mcl::LockSet& set, const std::vector<std::string>& names) {
    std::map<std::string, std::string> ids;
    const milliseconds limit(pick<std::int64_t>(random_, 0, max_wait_.count()));
    for (const std::string& key : names) {
      ids[key] = next_id();
      writer_.line('I', ids[key], key, now(), nanoseconds(limit).count(), slots());
    }
    const auto each = [&](char step, const auto&... words) {
      for (const auto& [key, id] : ids) writer_.line(step, id, words...);
    };
    bool held = false;
    try {
      held = pick(random_, 0, 3) == 0 ? set.try_lock() : set.try_lock_for(limit);
    } catch (const mcl::ServersDiffer&) {
      outdated = true;
    } catch (const mcl::ServerError& error) {
      check_error(error.what());
    } catch (const mcl::Error&) {
    }
    const std::int64_t time = now();
    if (!held || !set.owns_lock()) {
      if (held) set.unlock();
      each('F', now());
      return;
    }
    const mcl::Lease lease = set.lease();
    for (const auto& [key, token] : lease.fencing_tokens()) {
      if (token) {
        writer_.line('A', ids.at(key), time, token.to_string(), lease_end(lease));
      } else {
        writer_.line('F', ids.at(key), time);
        ids.erase(key);
      }
    }
    if (2 * ids.size() <= names.size()) throw std::logic_error("a holder has too few tokens");
    hold(ids.begin()->second, lease);
    if (lease.owns_lock()) {
      each('E', lease_end(lease));
    } else {
      each('L', now());
    }
    each('R', now());
    const std::string outcome = release(set);
    each('O', now(), outcome);
  }

  void attempt_rlock() {
    // A named owner is shared by all processes.
    if (pick(random_, 0, 3) == 0) {
      options_.owner = mcl::OwnerId::named("owner " + std::to_string(pick(random_, 0, 1)));
    }
    mcl::RLock outer(client_, key_, options_);
    const std::string outer_id = next_id();
    if (!take(outer, outer_id)) return;
    mcl::RLock inner(client_, key_, options_);
    const std::string inner_id = next_id();
    const bool twice = take(inner, inner_id);
    work(outer, outer_id);
    if (twice) give_up(inner, inner_id);
    give_up(outer, outer_id);
  }

  void attempt_zlock() {
    mcl::ZLockOptions options;
    options.timeout = options_.timeout;
    options.interval = options_.interval;
    options.renew = options_.renew;
    options.restart_guard = options_.restart_guard;
    options.on_unavailable = mcl::OnUnavailable::fail;
    options.reservation = 100ms;
    if (pick(random_, 0, 1) == 0) options.transaction = mcl::Transaction::outside;
    const auto body = [&](const mcl::Lease& lease) {
      const std::string id = next_id();
      const std::int64_t time = now();
      writer_.line('I', id, key_, time, std::int64_t{0}, std::int64_t{1});
      if (!lease.owns_lock()) {
        writer_.line('F', id, now());
        return;
      }
      write_acquired(id, time, lease);
      hold(id, lease);
      writer_.line('R', id, now());
      writer_.line('O', id, now(), std::string("handed back"));
      if (pick(random_, 0, 2) == 0) throw Conflict{};
    };
    try {
      mcl::with_zlock<Conflict>(
          client_, [this] { return key_; }, body, options)();
    } catch (const Conflict&) {
    } catch (const mcl::Error&) {
    }
  }

  mcl::MemcachedClient client_;
  Writer& writer_;
  const milliseconds max_wait_;
  const bool only_majority_;
  Random random_;
  std::string name_;
  std::uint64_t count_ = 0;
  std::string key_;
  mcl::LockOptions options_;
};

int run_worker(const char* addresses, unsigned seed, const char* file, const std::string& mode) {
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  std::signal(SIGTERM, [](int) { ending = true; });
  const auto writer = std::make_shared<Writer>(file);
  mcl::ClientOptions options;
  options.operation_timeout = request_limit;
  options.connect_timeout = request_limit;
  options.restart_window = max_lease;
  options.observer = writer;
  if (mode == "tls" || mode == "sasl") {
    options.tls = mcl::tls_from_environment();
    options.operation_timeout = options.connect_timeout = tls_request_limit;
    expects_only_timeouts = true;
  }
  if (seed % 2 == 1) options.protocol = mcl::Protocol::binary;
  if (mode == "sasl") SaslServer::set_credentials(options);
  spoil_datagrams(seed % 3 == 0 ? 1'000 : 300, seed);
  const mcl::MemcachedClient client(addresses, options);
  std::vector<std::thread> threads;
  for (unsigned i = 0; i < threads_each; ++i) {
    threads.emplace_back([&, i] { Worker(client, *writer, seed * 100 + i, mode).run(); });
  }
  for (std::thread& thread : threads) thread.join();
  return 0;
}

/// Moves the servers. If one does not answer just now, the move is tried again.
int run_mover(const char* from, const char* to) {
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  mcl::ClientOptions options;
  options.operation_timeout = options.connect_timeout = request_limit;
  for (;;) {
    try {
      (void)mcl::move_servers(mcl::MemcachedClient(from, options), to);
      return 0;
    } catch (const mcl::Error&) {
      std::this_thread::sleep_for(50ms);
    }
  }
}

// ---- nemesis -----------------------------------------------------------------------------------

/// The checks of a new server take many handshakes in a row, and on a loaded machine one of them
/// would exceed the workers' network timeout.
void initialize_servers(const std::string& list, const mcl::TlsOptions& tls,
                        const std::string& mode) {
  mcl::ClientOptions options{.tls = tls};
  if (mode == "sasl") SaslServer::set_credentials(options);
  options.restart_window = max_lease;
  lock_once(mcl::Lock(patient_client(list, options), "first", {.timeout = max_lease}));
}

class Nemesis {
 public:
  Nemesis(unsigned seed, std::string directory, const std::string& mode)
      : random_(seed),
        seed_(seed),
        directory_(std::move(directory)),
        mode_(mode),
        only_datagrams_(mode == "datagrams"),
        moves_(mode == "moves") {
    std::vector<std::string> arguments;
    if (mode == "tls" || mode == "sasl") {
      arguments = certificates_.emplace().arguments();
      const mcl::TlsOptions tls = certificates_->of_client();
      setenv("MEMCACHEDLOCK_TLS_CA", tls.ca_file.c_str(), 1);
      setenv("MEMCACHEDLOCK_TLS_CERT", tls.certificate_file.c_str(), 1);
      setenv("MEMCACHEDLOCK_TLS_KEY", tls.key_file.c_str(), 1);
    }
    for (int i = 0; i < servers; ++i) {
      if (mode == "sasl") {
        const auto sasl = std::make_shared<SaslServer>(arguments);
        servers_.emplace_back(sasl, &sasl->server());
      } else {
        servers_.push_back(std::make_shared<LocalServer>(arguments));
      }
      proxies_.push_back(std::make_unique<FaultProxy>(servers_.back()->port()));
    }
    const auto list = [&](int count, const std::string& host) {
      std::string text;
      for (int i = 0; i < count; ++i) {
        const std::string address = proxies_[static_cast<std::size_t>(i)]->address();
        text += (i == 0 ? "" : ",") + host + address.substr(address.find(':'));
      }
      return text;
    };
    if (moves_) {
      lists_ = {list(2, "127.0.0.1"), list(3, "127.0.0.1"), list(2, "localhost")};
    } else {
      lists_ = {list(servers, "127.0.0.1")};
    }
    if (certificates_) initialize_servers(lists_.front(), certificates_->of_client(), mode);
    for (int i = 0; i < processes; ++i) start_worker();
  }

  void torment(std::chrono::seconds time) {
    const auto end = std::chrono::steady_clock::now() + time;
    while (std::chrono::steady_clock::now() < end) {
      rest(50, certificates_ ? 200 : 700);
      if (certificates_) {
        stall();
      } else if (only_datagrams_) {
        flood();
      } else {
        strike();
      }
      if (moves_) tend_moves();
    }
  }

  /// Returns false if a worker did not end, or ended with an error.
  bool end_workers() {
    if (mover_ > 0) {
      kill(mover_, SIGKILL);
      waitpid(mover_, nullptr, 0);
    }
    for (const pid_t worker : workers_) kill(worker, SIGTERM);
    const auto deadline = std::chrono::steady_clock::now() + allowance + longest_wait(mode_);
    bool well = !crashed_;
    for (const pid_t worker : workers_) {
      int status = 0;
      pid_t ended = 0;
      while ((ended = waitpid(worker, &status, WNOHANG)) == 0 &&
             std::chrono::steady_clock::now() < deadline) {
        std::this_thread::sleep_for(5ms);
      }
      if (ended == 0) {
        std::printf("worker %d hangs\n", worker);
        kill(worker, SIGABRT);
        waitpid(worker, &status, 0);
        well = false;
      } else if (status != 0 && status != SIGTERM) {  // SIGTERM: had not begun
        std::printf("worker %d ended with status %d\n", worker, status);
        well = false;
      }
    }
    return well;
  }

  [[nodiscard]] bool judge() const {
    History history;
    for (const std::string& file : files_) {
      std::ifstream lines(file);
      history.read(lines);
    }
    const Verdict verdict = check(history, nanoseconds(allowance).count(), killed_);
    std::printf("faults tried:");
    for (const auto& [fault, count] : struck_) std::printf(" %s %d,", fault.c_str(), count);
    std::printf("\n%zu acquisitions, %zu holdings, %zu of them lost; %zu violations\n",
                verdict.acquisitions, verdict.holdings, verdict.lost, verdict.violations.size());
    for (const std::string& violation : verdict.violations) {
      std::printf("VIOLATION %s\n", violation.c_str());
    }
    if (history.unreadable.size() > killed_.size()) {
      std::printf("VIOLATION unreadable: %s\n", history.unreadable.front().c_str());
      return false;
    }
    const Idle idle = longest_idle(history);
    std::printf("at most %.3f s free while %s waited\n", static_cast<double>(idle.time) / 1e9,
                idle.id.c_str());
    if (only_datagrams_ && idle.time > nanoseconds(max_lease + busy).count()) {
      std::printf("VIOLATION %s waited for what nobody held\n", idle.id.c_str());
      return false;
    }
    return verdict.violations.empty() && verdict.acquisitions > 0;
  }

 private:
  void start_worker() {
    const unsigned number = seed_ * 1'000 + static_cast<unsigned>(files_.size());
    files_.push_back(directory_ + "/worker-" + std::to_string(files_.size()));
    const std::string seed = std::to_string(number);
    const std::string list = list_for_a_start();
    const pid_t pid = fork();
    if (pid == 0) {
      execl("/proc/self/exe", "torture", "worker", list.c_str(), seed.c_str(),
            files_.back().c_str(), mode_.c_str(), nullptr);
      _exit(127);
    }
    workers_.push_back(pid);
  }

  /// The current server list or the next, and now and then one that is outdated.
  [[nodiscard]] std::string list_for_a_start() {
    if (lists_.size() == 1) return lists_[0];
    const auto kind = pick(random_, 0, 9);
    if (kind == 0 && !files_.empty())
      return lists_[pick<std::size_t>(random_, 0, lists_.size() - 1)];
    return lists_[(in_force_ + (kind < (mover_ > 0 ? 5 : 1) ? 1 : 0)) % lists_.size()];
  }

  void tend_moves() {
    for (std::size_t position = 0; position < workers_.size(); ++position) {
      int status = 0;
      if (waitpid(workers_[position], &status, WNOHANG) == 0) continue;
      if (status != 0) {
        std::printf("worker %d had ended by itself with status %d\n", workers_[position], status);
        crashed_ = true;
      }
      ++struck_["worker refused"];
      workers_.erase(workers_.begin() + static_cast<std::ptrdiff_t>(position));
      start_worker();
      break;
    }
    int status = 0;
    if (mover_ > 0 && waitpid(mover_, &status, WNOHANG) == mover_) {
      mover_ = 0;
      if (status == 0) {
        ++struck_["list moved"];
        in_force_ = (in_force_ + 1) % lists_.size();
      }
    }
    if (mover_ > 0 && pick(random_, 0, 7) == 0) {
      ++struck_["mover killed"];
      kill(mover_, SIGKILL);
      waitpid(mover_, nullptr, 0);
      mover_ = 0;
    }
    if (mover_ > 0) return;
    const std::string from = lists_[in_force_];
    const std::string to = lists_[(in_force_ + 1) % lists_.size()];
    mover_ = fork();
    if (mover_ == 0) {
      execl("/proc/self/exe", "torture", "mover", from.c_str(), to.c_str(), nullptr);
      _exit(127);
    }
  }

  void rest(int least, int most) {
    std::this_thread::sleep_for(milliseconds(pick(random_, least, most)));
  }

  /// Floods the port of a current waiter with forged messages. What a worker itself sends is
  /// disturbed there.
  void flood() {
    const std::string key = "memcachedlock:key" + std::to_string(pick(random_, 0, 2));
    const std::regex port(":7f000001\\.([0-9]+):");
    for (const auto& server : servers_) {
      const std::string record = server->get(key);
      std::smatch match;
      if (!std::regex_search(record, match, port)) continue;
      ++struck_["flooded"];
      const int from = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
      const sockaddr_in to = loopback(std::stoi(match[1]));
      const std::string junk = "mcl-grant1 " + std::string(32, 'f') + ".1 1 1 7 alone " + record;
      for (int count = 0; count < 5'000; ++count) {
        (void)sendto(from, junk.data(), std::min<std::size_t>(junk.size(), 1'200), 0,
                     reinterpret_cast<const sockaddr*>(&to), sizeof to);
      }
      close(from);
    }
  }

  /// Delays the responses of one server, often just beyond the workers' network timeout.
  void stall() {
    const auto index = pick<std::size_t>(random_, 0, servers_.size() - 1);
    if (pick(random_, 0, 1) == 0) {
      ++struck_["server stopped"];
      servers_[index]->pause();
    } else {
      ++struck_["replies delayed"];
      proxies_[index]->arm({.fault = FaultProxy::Fault::delay_reply,
                            .pause = tls_request_limit * pick(random_, 5, 15) / 10});
    }
    std::this_thread::sleep_for(tls_request_limit * pick(random_, 7, 40) / 10);
    servers_[index]->resume();
    proxies_[index]->heal();
  }

  void strike() {
    LocalServer& server = *servers_[pick<std::size_t>(random_, 0, servers_.size() - 1)];
    FaultProxy& proxy = *proxies_[pick<std::size_t>(random_, 0, proxies_.size() - 1)];
    const auto position = pick<std::size_t>(random_, 0, workers_.size() - 1);
    const pid_t worker = workers_[position];
    switch (pick(random_, 0, 12)) {
      case 0:
        ++struck_["server killed"];
        server.stop();
        rest(0, 300);
        start_again(server);
        break;
      case 1:
        ++struck_["flushed"];
        // With memcached 1.6.25 or later, this can admit a second holder (PROTOCOL.md, "Limits of
        // safety").
        server.ask("flush_all");
        break;
      case 2: {
        ++struck_["worker killed"];
        kill(worker, SIGKILL);
        int status = 0;
        waitpid(worker, &status, 0);
        const bool was_refused = moves_ && status == 0;
        if (!was_refused && (!WIFSIGNALED(status) || WTERMSIG(status) != SIGKILL)) {
          std::printf("worker %d had ended by itself with status %d\n", worker, status);
          crashed_ = true;
        }
        killed_.push_back(std::to_string(worker) + ".");
        workers_.erase(workers_.begin() + static_cast<std::ptrdiff_t>(position));
        start_worker();
        break;
      }
      case 3:
      case 4:
        ++struck_["worker stopped"];
        kill(worker, SIGSTOP);
        rest(0, static_cast<int>(max_stop.count()));
        kill(worker, SIGCONT);
        break;
      case 5:
      case 6:
        ++struck_["server stopped"];
        server.pause();
        rest(0, static_cast<int>(max_stop.count()));
        server.resume();
        break;
      default:
        strike(proxy);
    }
  }

  void strike(FaultProxy& proxy) {
    using Fault = FaultProxy::Fault;
    static const std::vector<std::pair<const char*, Fault>> faults{
        {"requests cut", Fault::cut_request},
        {"replies cut", Fault::cut_reply},
        {"requests held", Fault::hold_request},
        {"replies held", Fault::hold_reply},
        {"replies delayed", Fault::delay_reply},
        {"replies dripping", Fault::drip_reply},
        {"unread", Fault::stop_reading},
        {"refused", Fault::refuse},
        {"silent", Fault::silent},
        {"garbage", Fault::garbage}};
    const auto& [name, fault] = faults[pick<std::size_t>(random_, 0, faults.size() - 1)];
    ++struck_[name];
    proxy.arm(
        {.fault = fault,
         .after = pick<std::size_t>(random_, 0, 400),
         .pause = std::chrono::microseconds(pick(random_, 0, 20'000)),
         .text = pick(random_, 0, 1) == 0 ? std::string("hello\r\n") : std::string(64, '\0')});
    rest(0, 600);
    proxy.heal();
  }

  static void start_again(LocalServer& server) {
    // Another program's outgoing connection may use the port for a moment.
    for (int tries = 0;; ++tries) {
      try {
        server.start_with_rising_tokens();
        return;
      } catch (const std::runtime_error&) {
        if (tries == 50) throw;
        std::this_thread::sleep_for(50ms);
      }
    }
  }

  Random random_;
  unsigned seed_;
  std::string directory_;
  const std::string mode_;
  const bool only_datagrams_;
  std::optional<Certificates> certificates_;
  std::vector<std::shared_ptr<LocalServer>> servers_;
  std::vector<std::unique_ptr<FaultProxy>> proxies_;
  const bool moves_;
  std::vector<std::string> lists_;
  std::size_t in_force_ = 0;
  pid_t mover_ = 0;
  std::vector<pid_t> workers_;
  std::vector<std::string> files_;
  std::vector<std::string> killed_;
  bool crashed_ = false;
  std::map<std::string, int> struck_;
};

}  // namespace

int main(int argc, char** argv) try {
  const std::vector<std::string> words(argv, argv + argc);
  if (argc == 6 && words[1] == "worker") {
    return run_worker(argv[2], static_cast<unsigned>(std::stoul(words[3])), argv[4], words[5]);
  }
  if (argc == 4 && words[1] == "mover") return run_mover(argv[2], argv[3]);
  const std::string mode = argc == 5 ? words[4] : "";
  if (argc != 4 && mode != "datagrams" && mode != "moves" && mode != "majority" && mode != "tls" &&
      mode != "sasl") {
    std::fprintf(stderr,
                 "usage: torture SECONDS SEED DIRECTORY [datagrams|moves|majority|tls|sasl]\n");
    return 2;
  }
  const auto seed = static_cast<unsigned>(std::stoul(words[2]));
  std::printf("torture for %s s with seed %u\n", argv[1], seed);
  std::fflush(stdout);
  Nemesis nemesis(seed, words[3], mode);
  nemesis.torment(std::chrono::seconds(std::stol(words[1])));
  const bool ended = nemesis.end_workers();
  const bool kept = nemesis.judge();
  return ended && kept ? 0 : 1;
} catch (const std::exception& error) {
  std::fprintf(stderr, "torture: %s\n", error.what());
  return 1;
}
