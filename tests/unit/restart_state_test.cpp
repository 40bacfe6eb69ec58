// How long an acquire waits after a restart.
#include "rules/restart_state.hpp"

#include "holder_fixture.hpp"

namespace holder_fixture::restart_state_test {
namespace {

using enum memcachedlock::RestartGuard;

enum class Client { is_new, used_server };

/// Returns the state of a client that first sees the restarted server at time 0. The restart window
/// is 10 s, and another key has a lease of one hour.
RestartState after_a_restart(Client client) {
  RestartState state(10s);
  const ServerMetadata before{.id = 1, .fencing_epoch = 100, .max_lease = 1h};
  if (client == Client::used_server) {
    (void)state.observe({.metadata = before, .incarnation = 1}, at(-1min).local);
    state.note_metadata_seen(before, at(-1s).local);
  }
  const ServerMetadata after{.id = 2, .fencing_epoch = 200, .max_lease = 1h};
  (void)state.observe({.metadata = after, .incarnation = 2}, at(0s).local);
  return state;
}

TEST(RestartState, AdmitsAnAcquireOnceErasedLeasesHaveExpired) {
  struct Case {
    const char* name;
    Client client;
    memcachedlock::RestartGuard guard;
    std::chrono::milliseconds lease;
    std::chrono::milliseconds admitted_at;
    bool is_restart_pause;
  };
  using enum Client;
  const std::vector<Case> cases{
      {"its own lease", used_server, known, 30s, 30'030ms, false},
      {"at least the window", used_server, known, 1s, 10'010ms, false},
      {"only the pause", used_server, pause, 30s, 2s, true},
      {"a new client waits for the window", is_new, known, 30s, 10'010ms, false},
      {"unless it is strict", is_new, strict, 30s, 30'030ms, false},
      {"or only pauses", is_new, pause, 30s, 2s, true}};
  for (const Case& row : cases) {
    RestartState state = after_a_restart(row.client);
    const Admission early = state.decide(row.guard, row.lease, at(row.admitted_at - 1ms).local);
    EXPECT_FALSE(early.is_admitted) << row.name;
    EXPECT_EQ(early.retry_at, at(row.admitted_at).local) << row.name;
    EXPECT_EQ(early.is_restart_pause, row.is_restart_pause) << row.name;
    EXPECT_TRUE(state.decide(row.guard, row.lease, at(row.admitted_at).local).is_admitted)
        << row.name;
  }
}

TEST(RestartState, MarksAGrantOnlyAfterTheTimeForReclaims) {
  RestartState state = after_a_restart(Client::used_server);
  EXPECT_TRUE(state.decide(off, 1s, at(0s).local).is_admitted);
  EXPECT_FALSE(state.decide(pause, 1s, at(1'499ms).local).needs_granted_marker);
  EXPECT_TRUE(state.decide(pause, 1s, at(1'500ms).local).needs_granted_marker);

  state.note_grant(state.id());
  const Admission admission = state.decide(pause, 1s, at(1'500ms).local);
  EXPECT_TRUE(admission.is_admitted);
  EXPECT_FALSE(admission.needs_granted_marker);
}

}  // namespace
}  // namespace holder_fixture::restart_state_test
