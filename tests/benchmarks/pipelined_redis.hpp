// A Redis client whose threads share one connection, as Lettuce and StackExchange.Redis do.
#pragma once

#include <hiredis/hiredis.h>
#include <sys/socket.h>

#include <deque>
#include <future>
#include <memory>
#include <mutex>
#include <stdexcept>
#include <string>
#include <thread>

class PipelinedRedis {
 public:
  explicit PipelinedRedis(int port) : context_(redisConnect("127.0.0.1", port), redisFree) {}
  ~PipelinedRedis() { shutdown(context_->fd, SHUT_RDWR); }
  PipelinedRedis(const PipelinedRedis&) = delete;
  PipelinedRedis& operator=(const PipelinedRedis&) = delete;

  /// Sends an inline command and waits for its reply. Throws if the command has had no effect.
  void ask(const std::string& command) {
    std::unique_lock lock(mutex_);
    std::future<bool> has_succeeded = waiting_.emplace_back().get_future();
    const ssize_t sent = send(context_->fd, command.data(), command.size(), MSG_NOSIGNAL);
    lock.unlock();
    if (sent != std::ssize(command) || !has_succeeded.get())
      throw std::runtime_error("Redis has not executed " + command);
  }

 private:
  void read_replies() {
    for (void* reply = nullptr; redisGetReply(context_.get(), &reply) == REDIS_OK;
         freeReplyObject(reply)) {
      const auto& result = *static_cast<const redisReply*>(reply);
      const std::scoped_lock lock(mutex_);
      waiting_.front().set_value(result.type == REDIS_REPLY_STATUS || result.integer == 1);
      waiting_.pop_front();
    }
  }

  const std::unique_ptr<redisContext, void (*)(redisContext*)> context_;
  std::mutex mutex_;
  std::deque<std::promise<bool>> waiting_;
  const std::jthread reader_{[this] { read_replies(); }};
};
