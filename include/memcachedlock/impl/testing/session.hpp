// Session: one connection to the model of memcached.
#pragma once

#include <utility>

#include "protocol.hpp"

namespace memcachedlock::model {

class Session {
 public:
  explicit Session(Store& store) : store_(store) {}

  void receive(std::string_view bytes) {
    if (advance_ == nullptr) advance_ = bytes.starts_with('\x80') ? advance_binary : advance_text;
    input_ += bytes;
  }

  /// Takes one atomic step. Returns nothing if more input is needed.
  std::optional<ExecutedCommand> advance() {
    if (has_quit_) return std::nullopt;
    std::optional<ExecutedCommand> done = advance_(store_, input_, output_);
    has_quit_ = done && done->command == "quit";
    return done;
  }

  [[nodiscard]] std::string take_output() { return std::exchange(output_, {}); }
  [[nodiscard]] bool has_quit() const { return has_quit_; }

  /// Carries out all commands at once, and returns their answers.
  std::string respond(std::string_view commands) {
    receive(commands);
    while (advance()) {
    }
    return take_output();
  }

 private:
  Store& store_;
  decltype(&advance_text) advance_ = nullptr;  // the first byte decides
  std::string input_;
  std::string output_;
  bool has_quit_ = false;
};

}  // namespace memcachedlock::model
