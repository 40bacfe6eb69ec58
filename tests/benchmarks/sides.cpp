#include "sides.hpp"

#include <libmemcached-1.0/memcached.h>

#include <chrono>
#include <cstdio>
#include <cstdlib>
#include <random>
#include <stdexcept>
#include <thread>

#ifdef WITH_HIREDIS
#include <hiredis/hiredis.h>
#endif
#ifdef WITH_PQXX
#include <pqxx/pqxx>
#endif

namespace {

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

#ifdef WITH_HIREDIS
/// Frees what hiredis has allocated.
struct FreeRedis {
  void operator()(redisContext* context) const { redisFree(context); }
  void operator()(redisReply* reply) const { freeReplyObject(reply); }
};
using Redis = std::unique_ptr<redisContext, FreeRedis>;
using Reply = std::unique_ptr<redisReply, FreeRedis>;

/// `socket` is HOST:PORT.
Redis connect_to_redis(const std::string& socket) {
  const auto colon = socket.rfind(':');
  Redis made(redisConnect(socket.substr(0, colon).c_str(), std::stoi(socket.substr(colon + 1))));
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

}  // namespace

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
