// Declarations shared by the text and binary protocols of the memcached model.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "store.hpp"

namespace memcachedlock::model {

/// Describes an executed command. `result` is empty unless it was a storage command.
struct ExecutedCommand {
  std::string command;
  std::string key = {};
  std::string_view result = {};
};

/// Returns the text protocol's response for `result`.
inline std::string_view to_string(StoreResult result) {
  switch (result) {
    case StoreResult::stored:
      return "STORED";
    case StoreResult::not_stored:
      return "NOT_STORED";
    case StoreResult::exists:
      return "EXISTS";
    default:
      return "NOT_FOUND";
  }
}

/// These functions execute the first command in `input`, remove it, and append its response to
/// `output`. They return nullopt if the command is still incomplete. A multi-key `get` advances by
/// one key per call, because memcached does not read several keys atomically, so other clients'
/// commands may run in between. Both functions report commands by their names in the text protocol.
std::optional<ExecutedCommand> execute_next_text_command(Store& store, std::string& input,
                                                         std::string& output);
std::optional<ExecutedCommand> execute_next_binary_command(Store& store, std::string& input,
                                                           std::string& output);

}  // namespace memcachedlock::model
