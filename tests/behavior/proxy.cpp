#include "proxy.hpp"

#include <string_view>
#include <utility>

namespace behavior {

namespace {

/// Removes and returns the first command, which is empty if it is incomplete. The library sends
/// only reads, which have one line, and writes, which have two.
std::string take_command(std::string& input) {
  std::size_t end = input.find('\n');
  if (end != std::string::npos && !input.starts_with("get")) end = input.find('\n', end + 1);
  if (end == std::string::npos) return {};
  std::string command = input.substr(0, end + 1);
  input.erase(0, end + 1);
  return command;
}

bool involves_failing_node(std::string_view line) {
  for (auto at = line.find('/'); at != std::string_view::npos; at = line.find('/', at + 1)) {
    if (std::stoi(std::string(line.substr(at + 1, 3))) % 3 == 0) return true;
  }
  return false;
}

}  // namespace

Proxy::Proxy(sim::Server& server, long& commands) : server_(server), commands_(commands) {
  server.respond_instead = [this](std::string& input) { return respond(input); };
}

void Proxy::recover() {
  time_to_fail_.reset();
  for (const std::string& command : std::exchange(delayed_commands_, {})) server_.ask(command);
}

std::string Proxy::respond(std::string& input) {
  std::string response;
  sim::Time delay{0};
  for (std::string command; !(command = take_command(input)).empty();) {
    ++commands_;
    const std::string_view line = std::string_view(command).substr(0, command.find('\r'));
    if (!time_to_fail_ || !involves_failing_node(line)) {
      response += server_.ask(command);
      continue;
    }
    if (*time_to_fail_ > sim::Time(0)) delayed_commands_.push_back(command);
    if (line.ends_with("noreply")) continue;
    response += "SERVER_ERROR backend failure\r\n";
    delay = *time_to_fail_;
  }
  sim::sleep(delay);
  return response;
}

}  // namespace behavior
