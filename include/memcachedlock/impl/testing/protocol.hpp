// What the two protocols of the model have in common.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "store.hpp"

namespace memcachedlock::model {

/// A command that was carried out. `result` is empty unless the command writes.
struct ExecutedCommand {
  std::string command;
  std::string key = {};
  std::string_view result = {};
};

/// Returns the answer of the text protocol.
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

/// Each of these carries out the first command of `input`, removes it, and appends its answer to
/// `output`. Of a `get` it reads one key, because only that much is atomic in memcached. It returns
/// nothing if the command is not complete yet. Commands have the names of the text protocol.
std::optional<ExecutedCommand> advance_text(Store& store, std::string& input, std::string& output);
std::optional<ExecutedCommand> advance_binary(Store& store, std::string& input,
                                              std::string& output);

}  // namespace memcachedlock::model
