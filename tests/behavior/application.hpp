// The parts of the simulated application that both tables use.
#pragma once

#include <cxxabi.h>
#include <fmt/format.h>

#include <memcachedlock/memcachedlock.hpp>
#include <set>
#include <string>
#include <typeinfo>
#include <utility>
#include <vector>

namespace mcl = memcachedlock;

namespace behavior {

struct Conflict {};
using Keys = std::vector<std::string>;

[[nodiscard]] inline Keys keys_named(const std::string& prefix, int count) {
  Keys named;
  for (int index = 0; index < count; ++index)
    named.push_back(fmt::format("{}/{:03}", prefix, index));
  return named;
}

/// Collects the kind and the text of each distinct warning.
struct Warnings : mcl::Observer {
  void on_event(const mcl::Event& /*event*/) override {}
  void on_warning(mcl::WarningKind kind, std::string_view text) override {
    seen.emplace(to_string(kind), text);
  }
  std::set<std::pair<std::string, std::string>> seen;
};

[[nodiscard]] inline std::string class_of(const mcl::Error& error) {
  const std::string name = abi::__cxa_demangle(typeid(error).name(), nullptr, nullptr, nullptr);
  // An application sees an internal class as its public base.
  if (!name.contains("detail::")) return name.substr(name.rfind(':') + 1);
  return dynamic_cast<const mcl::Unavailable*>(&error) != nullptr ? "Unavailable" : "ServerError";
}

}  // namespace behavior
