// A service that protects files with RAII guards and reentrant write functions.
// guide/recipes.md explains the design.
#include <unistd.h>

#include <chrono>
#include <csignal>
#include <cstdio>
#include <exception>
#include <filesystem>
#include <fstream>
#include <functional>
#include <iterator>
#include <mutex>
#include <random>
#include <stdexcept>
#include <stop_token>
#include <string>
#include <system_error>
#include <thread>
#include <utility>

#include "memcachedlock/memcachedlock.hpp"

using namespace std::chrono_literals;

namespace {

using Path = std::filesystem::path;

const memcachedlock::LockOptions lock_options{
    .max_wait = 200ms,  // longer waits throw TimedOut
    .max_hold = 60s,    // stop renewing if the holder hangs; check the lease before writing
    .max_pending = 8};  // further calls for the key throw Overloaded

std::string read_file(const Path& path) {
  std::ifstream file(path);
  if (!file) throw std::runtime_error("cannot read " + path.string());
  return {std::istreambuf_iterator<char>(file), {}};
}

void write_file(const Path& path, const std::string& text) {
  std::ofstream file(path);
  file << text;
  file.close();
  if (!file) throw std::runtime_error("cannot write " + path.string());
}

/// Stores each document as one file per revision, and a file that names the current revision.
///
/// The class is thread-safe. It keeps old revisions, and a crash can leave a temporary file behind.
/// To survive a power failure too, call fsync() on each file and on the directory.
///
/// The guarantees below do not hold if the lease expires between the check and the rename in
/// replace_file(). Only a store that checks fencing tokens can prevent that.
class Documents {
 public:
  using Change = std::function<std::string(const std::string&)>;
  using WriteFile = std::function<void(const Path&, const std::string&)>;

  /// A unit test can replace `write` to inject a fault in the middle of an edit.
  Documents(const memcachedlock::MemcachedClient& client, Path directory,
            memcachedlock::LockOptions options = lock_options, WriteFile write = write_file)
      : client_(client),
        directory_(std::move(directory)),
        options_(std::move(options)),
        write_(std::move(write)) {}

  /// Reading needs no lock, because a published revision never changes.
  std::string read(int id) const {
    const int revision = current_revision(id);
    return revision == 0 ? "" : read_file(path(id, std::to_string(revision)));
  }

  /// Applies `change` to the document's text. If the call throws, the document is unchanged.
  void edit(int id, const Change& change, const std::stop_token& stop) const {
    memcachedlock::RLock lock(client_, key(id), options_);
    lock.lock(stop);  // throws Cancelled during shutdown
    const std::lock_guard guard(lock, std::adopt_lock);
    const int revision = write_revision(id, change(read(id)));
    publish(id, revision);
  }

 private:
  /// Overwrites any revision that an interrupted edit left unpublished.
  int write_revision(int id, const std::string& text) const {
    memcachedlock::RLock lock(client_, key(id), options_);
    const std::lock_guard guard(lock);
    const int revision = current_revision(id) + 1;
    replace_file(lock, path(id, std::to_string(revision)), text);
    return revision;
  }

  void publish(int id, int revision) const {
    memcachedlock::RLock lock(client_, key(id), options_);
    const std::lock_guard guard(lock);  // reenters without a stop token
    replace_file(lock, path(id, "current"), std::to_string(revision));
  }

  void replace_file(const memcachedlock::RLock& lock, const Path& target,
                    const std::string& text) const {
    // The name is random, because a former holder may still be writing its own temporary file.
    const Path temporary = target.string() + ".tmp" + std::to_string(std::random_device()());
    try {
      write_(temporary, text);
      if (!lock.owns_lock()) throw memcachedlock::LeaseLost("lost the lock " + lock.key());
      std::filesystem::rename(temporary, target);
    } catch (...) {
      std::error_code ignored;
      std::filesystem::remove(temporary, ignored);
      throw;
    }
  }

  int current_revision(int id) const {
    // NFS caches name lookups, and opening the directory refreshes them.
    const std::filesystem::directory_iterator refresh(directory_);
    const Path current = path(id, "current");
    return std::filesystem::exists(current) ? std::stoi(read_file(current)) : 0;
  }

  static std::string key(int id) { return "documents/" + std::to_string(id); }

  Path path(int id, const std::string& suffix) const {
    return directory_ / (std::to_string(id) + "." + suffix);
  }

  memcachedlock::MemcachedClient client_;
  Path directory_;
  memcachedlock::LockOptions options_;
  WriteFile write_;
};

/// Returns an HTTP status. The document has changed only if the status is 200.
/// RestartGuardTimeout is caught first, because it is also a TimedOut. While memcached hangs, a
/// request that waits behind another one also gets 429.
int handle(const Documents& documents, int id, const Documents::Change& change,
           const std::stop_token& stop) {
  try {
    documents.edit(id, change, stop);
    return 200;
  } catch (const memcachedlock::RestartGuardTimeout&) {
    return 503;  // memcached is new, or was restarted or flushed
  } catch (const memcachedlock::TimedOut&) {
    return 429;  // other requests occupy the key; this includes Overloaded
  } catch (const memcachedlock::Error& error) {
    std::fprintf(stderr, "%s\n", error.what());
    return 503;  // for example, Cancelled, LeaseLost or Unavailable
  } catch (const std::exception& error) {
    std::fprintf(stderr, "%s\n", error.what());
    return 500;
  }
}

/// Waits until a new memcached grants locks, so that the first requests do not fail. An outage must
/// not prevent the service from starting.
void await_restart_guard(const memcachedlock::MemcachedClient& client) {
  memcachedlock::Lock lock(client, "documents/startup", lock_options);
  try {
    if (lock.try_lock_for(1min)) lock.unlock();
  } catch (const memcachedlock::Error& error) {
    std::fprintf(stderr, "%s\n", error.what());
  }
}

/// Stands in for an HTTP server that receives SIGTERM in the middle of a request.
void serve(const std::stop_token& stop, const Documents& documents) {
  const auto slow_change = [&](const std::string&) {
    kill(getpid(), SIGTERM);
    while (!stop.stop_requested()) std::this_thread::sleep_for(1ms);
    return "finished";
  };
  const int status = handle(documents, 1, slow_change, stop);
  std::printf("request in flight: %d\n", status);
  if (status != 200) kill(getpid(), SIGTERM);  // the example must exit after an error too

  const auto late_change = [](const std::string&) { return "too late"; };
  std::printf("request after SIGTERM: %d\n", handle(documents, 1, late_change, stop));
}

}  // namespace

int main() {
  // Block the signals before the first thread starts, so that sigwait() receives them.
  sigset_t signals;
  sigemptyset(&signals);
  sigaddset(&signals, SIGTERM);
  sigaddset(&signals, SIGINT);
  pthread_sigmask(SIG_BLOCK, &signals, nullptr);

  const auto client = memcachedlock::MemcachedClient::from_environment();
  await_restart_guard(client);

  std::filesystem::create_directory("documents");
  const Documents documents(client, "documents");
  std::jthread server(serve, std::cref(documents));

  int signal = 0;
  sigwait(&signals, &signal);
  server.request_stop();
  server.join();  // lets the holders finish and release their locks
  std::printf("document: %s\n", documents.read(1).c_str());
}

// Prints:
// request in flight: 200
// request after SIGTERM: 503
// document: finished
