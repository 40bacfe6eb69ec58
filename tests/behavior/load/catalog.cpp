#include "catalog.hpp"

#include <array>
#include <string_view>
#include <utility>

namespace behavior::load {

namespace {

using enum Situation::Flags;
using enum Fault;

std::vector<Workload> many_threads() {
  return {
      {.name = "8_threads",
       .groups = {{.name = "lock", .threads = 8, .work = 0s, .pause = 2ms}},
       .situations = {{far}, {far, stock}}},
      {.name = "50_threads",
       .groups = {{.name = "lock", .threads = 50, .pause = 200ms}},
       .situations = {{near, recommended, late}, {near, stock, late}, {far, stock, late}},
       .duration = 30s},
      {.name = "300_threads",
       .groups = {{.name = "with_lock", .api = Api::with_lock, .threads = 300, .pause = 500ms}},
       .situations = {{near},
                      {far},
                      {far, stock},
                      {near, stock, late},
                      {near, recommended, stall},
                      {near, recommended, restart}}},
      {.name = "300_zlocks",
       .groups = {{.name = "with_zlock",
                   .api = Api::with_zlock,
                   .threads = 300,
                   .shared_keys = 30,
                   .pause = 500ms}},
       .situations = {{near}, {far}, {far, stock, late}, {near, recommended, stall}}},
      {.name = "300_on_hot_key",
       .groups = {{.name = "lock", .threads = 300, .shared_keys = 1}},
       .situations = {{near}, {far}},
       .warm_up = 10s},
  };
}

std::vector<Workload> many_processes() {
  return {
      {.name = "24_on_hot_key",
       .groups = {{.name = "lock", .processes = 24, .shared_keys = 1, .work = 10ms}},
       .situations = {{near},
                      {far},
                      {far, stock},
                      {near, stock, late},
                      {near, recommended, stall},
                      {near, recommended, restart}},
       .warm_up = 5s,
       .duration = 8s},
      {.name = "24_zlocks",
       .groups = {{.name = "with_zlock",
                   .api = Api::with_zlock,
                   .processes = 24,
                   .threads = 2,
                   .shared_keys = 8,
                   .work = 20ms,
                   .pause = 100ms}},
       .situations = {{near}, {near, recommended, late}, {near, stock, restart}},
       .warm_up = 5s,
       .duration = 8s},
      // Each wait is too long for a direct handoff.
      {.name = "3_slow_zlocks",
       .groups = {{.name = "with_zlock",
                   .api = Api::with_zlock,
                   .processes = 3,
                   .shared_keys = 1,
                   .work = 300ms}},
       .situations = {{near}, {far}},
       .duration = 60s},
      {.name = "24_majority",
       .groups = {{.name = "lock",
                   .processes = 24,
                   .shared_keys = 12,
                   .work = 10ms,
                   .pause = 200ms,
                   .options = {.majority = true}}},
       .situations = {{near},
                      {far, stock},
                      {near, recommended, late},
                      {near, recommended, stall},
                      {near, recommended, restart}}},
  };
}

std::vector<Workload> many_clients() {
  return {
      {.name = "100_clients",
       .groups =
           {{.name = "with_lock", .api = Api::with_lock, .threads = 100, .pause = 500ms},
            {.name = "held_3s", .threads = 100, .work = sim::never, .options = {.timeout = 3s}}},
       .situations = {{near}, {far}, {near, recommended, restart}},
       .clients = 100},
      // The renewals of the first leases alone exceed what one thread can send.
      {.name = "40_zlock_clients",
       .groups = {{.name = "with_zlock",
                   .api = Api::with_zlock,
                   .threads = 40,
                   .work = 1'500ms,
                   .extra_work = 3s,
                   .ramp_up = 3s},
                  {.name = "held_3s", .work = sim::never, .options = {.timeout = 3s}}},
       .situations = {{60ms}},
       .clients = 40,
       .duration = 24s},
  };
}

/// At a distant server, some renewal of these leases is always due.
Group short_leases() {
  return {.name = "held_3s",
          .threads = 6,
          .keys_per_call = 300,
          .work = sim::never,
          .ramp_up = 1'800ms,
          .options = {.timeout = 3s}};
}

std::vector<Workload> held_keys() {
  const Group bystander{.name = "lock", .threads = 4, .pause = 100ms};
  return {
      {.name = "2000_held",
       .groups = {bystander,
                  short_leases(),
                  {.name = "held_10s",
                   .threads = 4,
                   .keys_per_call = 45,
                   .work = sim::never,
                   .options = {.timeout = 10s}},
                  {.name = "held_30s", .threads = 20, .work = sim::never}},
       .situations = {{near}, {far}, {far, recommended, stall}, {near, recommended, restart}},
       .warm_up = 4s,
       .duration = 26s},
      {.name = "zlock_beside_held",
       .groups = {{.name = "with_zlock",
                   .api = Api::with_zlock,
                   .processes = 2,
                   .shared_keys = 1,
                   .work = 2s},
                  short_leases()},
       .situations = {{far}},
       .warm_up = 4s,
       .duration = 24s},
  };
}

std::vector<Workload> large_sets() {
  return {
      {.name = "1000_key_set",
       .groups = {{.name = "set", .keys_per_call = 1'000, .work = 1s},
                  {.name = "lock", .threads = 4, .pause = 100ms}},
       .situations = {{near}, {far}, {far, stock}}},
      // Acquiring a `tight` set takes just over half of its lease.
      {.name = "1000_keys_tight",
       .groups = {{.name = "set",
                   .keys_per_call = 1'000,
                   .options = {.timeout = 1'200ms, .max_wait = 10s}}},
       .situations = {{far}, {far, stock}},
       .protocol = mcl::Protocol::binary},
      {.name = "300_key_majority",
       .groups = {{.name = "set", .keys_per_call = 300, .work = 1s, .options = {.majority = true}}},
       .situations = {{far}, {far, stock}},
       .warm_up = 4s,
       .duration = 6s},
      {.name = "300_majority_tight",
       .groups = {{.name = "set",
                   .keys_per_call = 300,
                   .work = 100ms,
                   .options = {.timeout = 1'200ms, .max_wait = 10s, .majority = true}}},
       .situations = {{far}, {far, stock}},
       .protocol = mcl::Protocol::binary},
  };
}

std::vector<Workload> nested_locks() {
  const Group bystander{.name = "lock", .threads = 4, .pause = 100ms};
  // These waits last long enough for deadlock checks, although no deadlock occurs.
  return {
      {.name = "300_nested",
       .groups = {{.name = "with_lock",
                   .api = Api::nested_lock,
                   .threads = 300,
                   .shared_keys = 1,
                   .work = 30ms,
                   .options = {.timeout = 3s}},
                  bystander},
       .situations = {{near}, {far}},
       .warm_up = 16s,
       .duration = 16s},
      {.name = "300_behind_jobs",
       .groups = {{.name = "with_lock",
                   .api = Api::nested_lock,
                   .threads = 300,
                   .shared_keys = 1,
                   .work = 2s,
                   .options = {.timeout = 3s}}},
       .situations = {{near}, {far}},
       .warm_up = 5s},
      {.name = "24_nested_zlocks",
       .groups = {{.name = "with_zlock",
                   .api = Api::nested_zlock,
                   .processes = 24,
                   .threads = 4,
                   .shared_keys = 2,
                   .work = 20ms},
                  bystander},
       .situations = {{near}, {far}},
       .warm_up = 4s},
  };
}

std::vector<Workload> several_holders() {
  return {
      {.name = "24_readers",
       .groups = {{.name = "readers",
                   .threads = 24,
                   .shared_keys = 1,
                   .work = 0s,
                   .extra_work = 80ms,
                   .options = {.mode = mcl::Mode::shared}},
                  {.name = "writer", .key_prefix = "readers", .shared_keys = 1, .pause = 800ms}},
       .situations = {{5ms}}},
      {.name = "24_on_8_slots",
       .groups = {{.name = "async",
                   .api = Api::async_lock,
                   .processes = 4,
                   .threads = 6,
                   .shared_keys = 1,
                   .work = 40ms,
                   .options = {.slots = 8}}},
       .situations = {{near}, {far, recommended, loss}}},
  };
}

std::vector<Workload> side_by_side() {
  return {
      {.name = "mixed",
       .groups = {{.name = "with_lock",
                   .api = Api::with_lock,
                   .processes = 4,
                   .threads = 10,
                   .pause = 400ms},
                  {.name = "with_zlock",
                   .api = Api::with_zlock,
                   .processes = 4,
                   .threads = 10,
                   .shared_keys = 10,
                   .pause = 400ms},
                  {.name = "nested",
                   .api = Api::nested_lock,
                   .processes = 4,
                   .threads = 5,
                   .shared_keys = 20,
                   .pause = 400ms},
                  {.name = "majority",
                   .processes = 4,
                   .threads = 5,
                   .pause = 400ms,
                   .options = {.majority = true}},
                  {.name = "held_30s", .keys_per_call = 200, .work = sim::never}},
       .situations = {{near},
                      {far},
                      {far, stock, late},
                      {near, recommended, stall},
                      {near, recommended, restart}},
       .duration = 15s},
  };
}

}  // namespace

std::string Situation::name() const {
  constexpr std::array<std::string_view, 5> fault_names{"", "+late", "+loss", "+stall", "+restart"};
  const std::string distance = round_trip == near  ? "near"
                               : round_trip == far ? "far"
                                                   : fmt::format("{}ms", round_trip / 1ms);
  return fmt::format("{}{}{}", distance, flags == stock ? "+stock" : "",
                     fault_names.at(static_cast<std::size_t>(std::to_underlying(fault))));
}

std::vector<Row> list_rows() {
  static const std::array families{many_threads(),    many_processes(), many_clients(),
                                   held_keys(),       large_sets(),     nested_locks(),
                                   several_holders(), side_by_side()};
  std::vector<Row> rows;
  for (const std::vector<Workload>& family : families) {
    for (const Workload& workload : family) {
      for (const Situation& situation : workload.situations) rows.push_back({&workload, situation});
    }
  }
  return rows;
}

}  // namespace behavior::load
