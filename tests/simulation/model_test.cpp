// The model of memcached answers as a real one does: to random commands in both protocols, while
// items expire, and after a restart.
#include <gtest/gtest.h>
#include <sys/socket.h>
#include <unistd.h>

#include <random>
#include <regex>
#include <thread>

#include "support/local_server.hpp"
#include "support/loopback.hpp"
#include "testing/packet.hpp"
#include "testing/session.hpp"

namespace memcachedlock::model {
namespace {

struct Command {
  std::string name;  // as in the text protocol
  Write write;       // `cas` counts from the last id that was read
  bool is_quiet = false;
};

/// One of the two servers. They count CAS ids differently, so only the order of these is compared.
class Side {
 public:
  explicit Side(bool is_binary) : is_binary_(is_binary) {}
  virtual ~Side() = default;

  std::string answer(const Command& command) {
    const std::uint64_t cas = last_read_[command.write.key] + command.write.cas;
    return is_binary_ ? answer_in_binary(command, cas) : answer_in_text(command, cas);
  }

 private:
  /// Sends commands, and returns the answers up to `end`.
  virtual std::string exchange(const std::string& commands, const std::string& end) = 0;

  std::string order_of(const std::string& key, std::uint64_t cas) {
    const std::uint64_t before = std::exchange(last_read_[key], cas);
    return cas > before ? "higher" : cas == before ? "same" : "lower";
  }

  std::string answer_in_text(const Command& command, std::uint64_t cas) {
    const Write& write = command.write;
    std::string line = command.name + (command.name == "flush_all" ? "" : ' ' + write.key);
    if (command.name == "gets") line += " absent " + write.key;
    if (!write.value.empty()) {
      line += ' ' + std::to_string(write.flags) + ' ' + std::to_string(write.expiry) + ' ' +
              std::to_string(write.value.size());
      if (command.name == "cas") line += ' ' + std::to_string(cas);
      line += (command.is_quiet ? " noreply\r\n" : "\r\n") + write.value;
    }
    std::string rest = exchange(line + "\r\nconfig get cluster\r\n", "ERROR\r\n");
    static const std::regex value_line(R"((VALUE \S+ \d+ \d+ )(\d+))");
    std::string answer;
    for (std::smatch match; std::regex_search(rest, match, value_line); rest = match.suffix()) {
      answer += match.prefix().str() + match.str(1) + order_of(write.key, std::stoull(match[2]));
    }
    return answer + rest;
  }

  std::string answer_in_binary(const Command& command, std::uint64_t cas) {
    static const std::map<std::string, std::pair<Opcode, Opcode>> opcodes{
        {"set", {Opcode::set, Opcode::set_quiet}},
        {"add", {Opcode::add, Opcode::add_quiet}},
        {"replace", {Opcode::replace, Opcode::replace_quiet}},
        {"cas", {Opcode::replace, Opcode::replace_quiet}},
        {"append", {Opcode::append, Opcode::append_quiet}},
        {"gets", {Opcode::get_key, Opcode::get_key_quiet}},
        {"delete", {Opcode::remove, Opcode::remove}},
        {"flush_all", {Opcode::noop, Opcode::noop}}};  // the library sends no flush
    const Write& write = command.write;
    const auto [loud, quiet] = opcodes.at(command.name);
    Packet request{.opcode = command.is_quiet ? quiet : loud, .opaque = 7, .value = write.value};
    if (loud != Opcode::noop) request.key = write.key;
    if (command.name == "cas") request.cas = cas;
    if (!write.value.empty() && command.name != "append") {
      request.extras = to_big_endian(write.flags, 4) +
                       to_big_endian(static_cast<std::uint64_t>(write.expiry), 4);
    }
    std::string rest = exchange(request.bytes() + Packet{.opaque = 1}.bytes(),
                                Packet{.magic = Packet::response, .opaque = 1}.bytes());
    std::string answer;
    while (auto packet = Packet::take(rest)) {
      if (packet->cas != 0) answer += order_of(write.key, std::exchange(packet->cas, 0));
      answer += packet->bytes();
    }
    return answer + rest;
  }

  const bool is_binary_;
  std::map<std::string, std::uint64_t> last_read_;
};

class RealSide final : public Side {
 public:
  RealSide(bool is_binary, int port) : Side(is_binary), socket_(socket(AF_INET, SOCK_STREAM, 0)) {
    const sockaddr_in address = loopback(port);
    EXPECT_EQ(connect(socket_, reinterpret_cast<const sockaddr*>(&address), sizeof address), 0);
  }
  ~RealSide() override { close(socket_); }

 private:
  std::string exchange(const std::string& commands, const std::string& end) override {
    EXPECT_EQ(send(socket_, commands.data(), commands.size(), MSG_NOSIGNAL), std::ssize(commands));
    std::string answer;
    for (std::array<char, 4'096> buffer{}; !answer.ends_with(end);) {
      const ssize_t size = recv(socket_, buffer.data(), buffer.size(), 0);
      if (size <= 0) break;
      answer.append(buffer.data(), static_cast<std::size_t>(size));
    }
    return answer;
  }

  const int socket_;
};

class ModelSide final : public Side {
 public:
  ModelSide(bool is_binary, Store& store) : Side(is_binary), session_(store) {}

 private:
  /// Byte by byte, because a segment may end anywhere.
  std::string exchange(const std::string& commands, const std::string& /*end*/) override {
    std::string answer;
    for (const char& byte : commands) answer += session_.respond({&byte, 1});
    return answer;
  }

  Session session_;
};

Command random_command(std::mt19937& random, std::int64_t time) {
  const auto one_of = [&]<class T>(std::initializer_list<T> all) {
    return all.begin()[random() % all.size()];
  };
  Command command{one_of({"set", "add", "add", "replace", "append", "cas", "cas", "gets", "gets",
                          "gets", "delete"}),
                  {.key = "key" + std::to_string(random() % 20)},
                  random() % 2 == 0};
  if (random() % 500 == 0) command.name = "flush_all";
  if (command.name == "gets" || command.name == "delete" || command.name == "flush_all") {
    return command;
  }
  constexpr std::int64_t in_1970 = 2'592'001;
  command.write.value = " word" + std::to_string(random() % 100);
  command.write.flags = static_cast<std::uint32_t>(random() % 3);
  command.write.expiry =
      one_of({std::int64_t{0}, std::int64_t{1}, in_1970 - 1, in_1970, time, time + 1, time + 2});
  command.write.cas = random() % 4 == 0 ? 1'000'000 : 0;
  return command;
}

class ModelOfMemcached : public testing::TestWithParam<bool> {
 protected:
  /// Compares the answers for two ticks of the real server's clock, which the model's follows.
  void compare(std::mt19937& random) {
    const std::int64_t start = server.counted({"time"});
    Store store({.time = start});
    RealSide real(GetParam(), server.port());
    ModelSide model(GetParam(), store);
    for (std::int64_t time = start, compared = 0; time < start + 2 || compared < 2'000;) {
      std::vector<Command> commands(20);
      std::string real_answers;
      std::string model_answers;
      for (Command& command : commands) {
        command = random_command(random, time);
        real_answers += command.name + ' ' + command.write.key + ": " + real.answer(command);
        model_answers += command.name + ' ' + command.write.key + ": " + model.answer(command);
      }
      if (const std::int64_t after = server.counted({"time"}); after != time) {
        // It is unknown which of these commands came before the tick, so their items are set anew.
        time = after;
        store.set_clock(time - start);
        for (const Command& command : commands) forget(real, model, command);
        continue;
      }
      ASSERT_EQ(model_answers, real_answers);
      compared += std::ssize(commands);
      std::this_thread::sleep_for(std::chrono::milliseconds(10));
    }
  }

  static void forget(Side& real, Side& model, const Command& command) {
    for (Side* const side : {&real, &model}) {
      side->answer({"set", {.key = command.write.key, .value = "anew"}});
      side->answer({"gets", {.key = command.write.key}});
    }
  }

  // In memcached 1.6.25 and later, a flush skips any item that an LRU thread has locked.
  LocalServer server{std::vector<std::string>{"-o", "no_lru_maintainer,no_lru_crawler"}};
};

TEST_P(ModelOfMemcached, AnswersAsARealOneBeforeAndAfterARestart) {
  std::mt19937 random(1);
  ASSERT_NO_FATAL_FAILURE(compare(random));
  server.stop();
  server.start();
  compare(random);
}

INSTANTIATE_TEST_SUITE_P(Protocols, ModelOfMemcached, testing::Bool(),
                         [](const auto& test) { return test.param ? "Binary" : "Text"; });

TEST(CountersOfTheModel, AreThoseOfARealServer) {
  const LocalServer server;
  Store store({});
  const std::string commands =
      "set a 0 0 1\r\nx\r\nadd a 0 0 1\r\nx\r\ncas a 0 0 1 999\r\nx\r\ngets a b\r\ndelete a\r\n"
      "delete a\r\nflush_all";
  EXPECT_TRUE(server.ask(commands, "OK\r\n").ends_with("OK\r\n"));
  Session(store).respond(commands + "\r\n");
  for (const char* const figure :
       {"cas_badval", "cmd_flush", "cmd_get", "cmd_set", "delete_hits", "delete_misses"}) {
    EXPECT_EQ(std::stol(store.statistics().at(figure)), server.counted({figure})) << figure;
  }
}

TEST(CountersOfTheModel, DateAFlushAsARealServerDoes) {
  const LocalServer server;
  Store store({});
  const auto lead_in = [](const std::string& answer) {
    const auto figure = [&](const std::string& name) {
      return std::stol(answer.substr(answer.find(name) + name.size()));
    };
    EXPECT_EQ(figure("STAT cmd_flush "), 0);
    return figure("STAT oldest ") - figure("STAT uptime ");
  };
  const std::string commands = "flush_all\r\nstats reset\r\nstats\r\nstats settings\r\ndelete a";
  long lead = 0;  // the clock may tick between two commands
  for (int tries = 0; tries < 5; ++tries)
    lead = std::max(lead, lead_in(server.ask(commands, "NOT_FOUND\r\n")));
  EXPECT_EQ(lead_in(Session(store).respond(commands + "\r\n")), lead);
}

}  // namespace
}  // namespace memcachedlock::model
