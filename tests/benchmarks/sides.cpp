#include "sides.hpp"

#include <fcntl.h>
#include <libmemcached-1.0/memcached.h>
#include <sys/file.h>
#include <unistd.h>

#include <chrono>
#include <cstdio>
#include <cstdlib>
#include <random>
#include <stdexcept>
#include <thread>
#include <utility>

#include "memcachedlock/memcachedlock.hpp"

#ifdef WITH_HIREDIS
#include <hiredis/hiredis.h>
#endif
#ifdef WITH_PQXX
#include <pqxx/pqxx>
#endif
#ifdef WITH_CURL
#include <curl/curl.h>

#include <nlohmann/json.hpp>
#endif

namespace {

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

constexpr const char* key = "benchmark";

std::string new_token() {
  static std::random_device random;
  return std::to_string(random()) + std::to_string(random());
}

/// The pause of a polling client: constant, with some jitter.
void pause_about(std::chrono::microseconds interval) {
  thread_local std::minstd_rand random(std::random_device{}());
  std::uniform_real_distribution<double> jitter(0.5, 1.0);
  std::this_thread::sleep_for(interval * jitter(random));
}

class Ours final : public Side {
 public:
  Ours(const mcl::MemcachedClient& client, const std::string& name) : lock_(client, name) {}
  void lock() override { lock_.lock(); }
  void unlock() override { lock_.unlock(); }

 private:
  mcl::Lock lock_;
};

/// Repeats `add` until it succeeds, and releases with `delete` without checking the owner.
class MemcachedPoller final : public Side {
 public:
  MemcachedPoller(const std::string& address, std::chrono::microseconds interval)
      : handle_(memcached_create(nullptr)), interval_(interval), token_(new_token()) {
    const auto colon = address.rfind(':');
    memcached_server_add(handle_, address.substr(0, colon).c_str(),
                         static_cast<in_port_t>(std::stoi(address.substr(colon + 1))));
    memcached_behavior_set(handle_, MEMCACHED_BEHAVIOR_TCP_NODELAY, 1);
  }
  ~MemcachedPoller() override { memcached_free(handle_); }
  void lock() override {
    for (;;) {
      const auto code = memcached_add(handle_, key, std::char_traits<char>::length(key),
                                      token_.data(), token_.size(), 30, 0);
      if (code == MEMCACHED_SUCCESS) return;
      if (code != MEMCACHED_NOTSTORED && code != MEMCACHED_DATA_EXISTS) {
        throw std::runtime_error(memcached_strerror(handle_, code));
      }
      pause_about(interval_);
    }
  }
  void unlock() override { memcached_delete(handle_, key, std::char_traits<char>::length(key), 0); }

 private:
  memcached_st* handle_;
  std::chrono::microseconds interval_;
  std::string token_;
};

/// flock() on a local file.
class FileLock final : public Side {
 public:
  FileLock() : fd_(open(path().c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0600)) {
    if (fd_ < 0) throw std::runtime_error("cannot open " + path());
  }
  ~FileLock() override { close(fd_); }
  void lock() override {
    if (flock(fd_, LOCK_EX) != 0) throw std::runtime_error("flock");
  }
  void unlock() override { flock(fd_, LOCK_UN); }

 private:
  static std::string path() {
    const char* directory = std::getenv("TMPDIR");
    return std::string(directory != nullptr ? directory : "/tmp") + "/memcachedlock-benchmark.lock";
  }
  int fd_;
};

#ifdef WITH_HIREDIS
/// Frees what hiredis has allocated.
struct FreeRedis {
  void operator()(redisContext* context) const { redisFree(context); }
  void operator()(redisReply* reply) const { freeReplyObject(reply); }
};
using Redis = std::unique_ptr<redisContext, FreeRedis>;
using Reply = std::unique_ptr<redisReply, FreeRedis>;

/// `socket` is a path, or HOST:PORT.
Redis connect_to_redis(const std::string& socket) {
  const auto colon = socket.rfind(':');
  Redis made(colon == std::string::npos ? redisConnectUnix(socket.c_str())
                                        : redisConnect(socket.substr(0, colon).c_str(),
                                                       std::stoi(socket.substr(colon + 1))));
  if (made == nullptr || made->err != 0) throw std::runtime_error("no Redis at " + socket);
  return made;
}

template <class... Arguments>
Reply command(const Redis& redis, const char* format, Arguments... arguments) {
  Reply reply(static_cast<redisReply*>(redisCommand(redis.get(), format, arguments...)));
  if (reply == nullptr || reply->type == REDIS_REPLY_ERROR) {
    throw std::runtime_error(std::string("Redis: ") + (reply ? reply->str : redis->errstr));
  }
  return reply;
}

/// Repeats `SET NX PX` until it succeeds, and releases with a script that checks the owner.
class RedisPoller final : public Side {
 public:
  explicit RedisPoller(const std::string& socket)
      : redis_(connect_to_redis(socket)), token_(new_token()) {}
  void lock() override {
    while (command(redis_, "SET %s %s NX PX 30000", key, token_.c_str())->type == REDIS_REPLY_NIL) {
      pause_about(1ms);
    }
  }
  void unlock() override {
    constexpr const char* script =
        "if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('del',KEYS[1]) end return 0";
    if (command(redis_, "EVAL %s 1 %s %s", script, key, token_.c_str())->integer != 1) {
      throw std::runtime_error("not ours");
    }
  }

 private:
  Redis redis_;
  std::string token_;
};

/// Passes one token per slot through a list, whose waiters Redis serves in FIFO order. It has no
/// lease, and the first client of a server sets the number of slots.
class RedisQueue final : public Side {
 public:
  RedisQueue(const std::string& socket, int slots) : redis_(connect_to_redis(socket)) {
    const bool is_first_client = command(redis_, "SETNX %s:created 1", key)->integer == 1;
    if (!is_first_client) return;
    for (int slot = 0; slot < slots; ++slot) unlock();
  }
  void lock() override { command(redis_, "BLPOP %s:queue 0", key); }
  void unlock() override { command(redis_, "RPUSH %s:queue token", key); }

 private:
  Redis redis_;
};
#endif

#ifdef WITH_PQXX
/// pg_advisory_lock(): the database queues the waiters, and wakes them.
class PostgresAdvisory final : public Side {
 public:
  explicit PostgresAdvisory(const std::string& address) : connection_(address) {
    connection_.prepare("lock", "select pg_advisory_lock(4711)");
    connection_.prepare("unlock", "select pg_advisory_unlock(4711)");
  }
  void lock() override { run("lock"); }
  void unlock() override { run("unlock"); }

 private:
  void run(const char* statement) {
    pqxx::nontransaction work(connection_);
    work.exec_prepared(statement);
  }
  pqxx::connection connection_;
};
#endif

#ifdef WITH_CURL
/// The lock service of etcd, by its JSON gateway, because Debian has no client for C++. The server
/// queues and wakes the waiters, and writes each step to disk.
class EtcdLock final : public Side {
 public:
  explicit EtcdLock(std::string address) : address_(std::move(address)), curl_(curl_easy_init()) {
    if (curl_ == nullptr) throw std::runtime_error("no curl");
    curl_easy_setopt(curl_, CURLOPT_WRITEFUNCTION, &append);
    curl_easy_setopt(curl_, CURLOPT_WRITEDATA, &answer_);
    curl_easy_setopt(curl_, CURLOPT_TCP_NODELAY, 1L);
    lease_ = ask("/v3/lease/grant", {{"TTL", 600}}).at("ID");
  }
  ~EtcdLock() override { curl_easy_cleanup(curl_); }
  void lock() override {
    constexpr const char* name = "YmVuY2htYXJr";  // "benchmark", as the gateway wants it
    key_ = ask("/v3/lock/lock", {{"name", name}, {"lease", lease_}}).at("key");
  }
  void unlock() override { ask("/v3/lock/unlock", {{"key", key_}}); }

 private:
  static std::size_t append(const char* text, std::size_t size, std::size_t count,
                            std::string* answer) {
    answer->append(text, size * count);
    return size * count;
  }
  nlohmann::json ask(const std::string& path, const nlohmann::json& question) {
    const std::string url = address_ + path;
    const std::string body = question.dump();
    answer_.clear();
    curl_easy_setopt(curl_, CURLOPT_URL, url.c_str());
    curl_easy_setopt(curl_, CURLOPT_POSTFIELDS, body.c_str());
    if (const auto code = curl_easy_perform(curl_); code != CURLE_OK) {
      throw std::runtime_error(curl_easy_strerror(code));
    }
    return nlohmann::json::parse(answer_);
  }

  const std::string address_;
  CURL* curl_;
  std::string answer_;
  std::string lease_;
  std::string key_;
};
#endif

/// The client that the threads of a process share; a forked process makes its own connections.
template <bool notifies>
const mcl::MemcachedClient& shared_client(const std::string& memcached) {
  static const mcl::MemcachedClient client(memcached, {.notify = notifies});
  return client;
}

}  // namespace

std::unique_ptr<Side> redis_side([[maybe_unused]] const std::string& address) {
#ifdef WITH_HIREDIS
  return std::make_unique<RedisPoller>(address);
#else
  throw std::runtime_error("the benchmarks were built without hiredis");
#endif
}

#ifdef WITH_HIREDIS
std::unique_ptr<Side> redis_queue_side(const std::string& address, int slots) {
  return std::make_unique<RedisQueue>(address, slots);
}
#endif

std::unique_ptr<Side> memcached_add_side(const std::string& address) {
  return std::make_unique<MemcachedPoller>(address, 5ms);
}

#ifdef WITH_PQXX
std::unique_ptr<Side> advisory_side(const std::string& connection_string) {
  return std::make_unique<PostgresAdvisory>(connection_string);
}
#endif

std::vector<NamedSide> all_sides(const std::string& memcached) {
  std::vector<NamedSide> sides;
  sides.push_back({"memcachedlock", [memcached](const std::string& name) {
                     return std::make_unique<Ours>(shared_client<true>(memcached), name);
                   }});
  sides.push_back({"memcachedlock-polling", [memcached](const std::string& name) {
                     return std::make_unique<Ours>(shared_client<false>(memcached), name);
                   }});
#ifdef WITH_HIREDIS
  if (const char* redis = std::getenv("REDIS_SOCKET"); redis != nullptr) {
    sides.push_back({"redis-polled-1ms", [redis = std::string(redis)](const std::string&) {
                       return std::make_unique<RedisPoller>(redis);
                     }});
  }
#endif
#ifdef WITH_PQXX
  if (const char* postgres = std::getenv("POSTGRES"); postgres != nullptr) {
    sides.push_back({"pg_advisory_lock", [postgres = std::string(postgres)](const std::string&) {
                       return std::make_unique<PostgresAdvisory>(postgres);
                     }});
  }
#endif
#ifdef WITH_CURL
  if (const char* etcd = std::getenv("ETCD"); etcd != nullptr) {
    sides.push_back({"etcd", [etcd = std::string(etcd)](const std::string&) {
                       return std::make_unique<EtcdLock>(etcd);
                     }});
  }
#endif
  sides.push_back({"flock", [](const std::string&) { return std::make_unique<FileLock>(); }});
  return sides;
}
