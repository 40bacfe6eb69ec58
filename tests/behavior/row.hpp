// Row: one call in one situation, and what was observed for each number of keys.
#pragma once

#include <array>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "catalog.hpp"
#include "simulator/time.hpp"

namespace behavior {

/// An elapsed time, and how many consecutive network timeouts are part of it.
struct Cost {
  sim::Time time{};
  int timeouts = 0;
};

/// What a user can observe of one call.
struct Cell {
  std::string result = {};  ///< A word for the return value, or the class of the exception.
  Cost cost = {};
  std::optional<Cost> handoff = {};  ///< The time until a waiter got the last key.
  long commands = 0;
  int threads = 0;
  int locked_keys = 0;  ///< The keys that are still locked after the fault has ended.
  std::set<std::string> warnings = {};
  std::set<std::string> messages = {};  ///< The texts of the error and the warnings.
};

struct Row {
  const Kind* kind;
  const Call* call;
  const Context* context;
  const Fault* fault;  ///< Null if the servers are healthy.
  /// One cell for each of the `sizes` up to Call::max_keys.
  std::vector<Cell> cells = {};

  [[nodiscard]] bool has(Fault::Effect effect) const {
    return fault != nullptr && fault->effect == effect;
  }
  [[nodiscard]] std::string situation() const {
    return fault == nullptr ? context->name : context->name + "+" + fault->name;
  }
  [[nodiscard]] std::string name() const {
    return kind->name + " " + call->name + " " + situation();
  }
};

}  // namespace behavior
