// Session: one connection to the model of memcached.
#pragma once

#include <utility>

#include "protocol.hpp"

namespace memcachedlock::model {

class Session {
 public:
  explicit Session(Store& store) : store_(store) {}

  void receive(std::string_view bytes) {
    if (protocol_handler_ == nullptr)
      protocol_handler_ =
          bytes.starts_with('\x80') ? execute_next_binary_command : execute_next_text_command;
    input_ += bytes;
  }

  /// Executes the next command, or one key of a multi-key `get`. Returns nullopt if more input is
  /// needed or the client has quit.
  std::optional<ExecutedCommand> advance() {
    if (has_quit_) return std::nullopt;
    std::optional<ExecutedCommand> executed_command = protocol_handler_(store_, input_, output_);
    has_quit_ = executed_command && executed_command->command == "quit";
    return executed_command;
  }

  [[nodiscard]] std::string take_output() { return std::exchange(output_, {}); }
  [[nodiscard]] bool has_quit() const { return has_quit_; }

  /// Executes all of `commands` and returns their responses.
  std::string respond(std::string_view commands) {
    receive(commands);
    while (advance()) {
    }
    return take_output();
  }

 private:
  Store& store_;
  // The protocol handler, text or binary, which is selected by the first byte received.
  decltype(&execute_next_text_command) protocol_handler_ = nullptr;
  std::string input_;
  std::string output_;
  bool has_quit_ = false;
};

}  // namespace memcachedlock::model
