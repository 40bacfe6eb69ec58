#include "memos.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

std::optional<Memo> memo_in(const Snapshot& found) {
  return found.lock ? Memo::parse(found.lock->value) : std::nullopt;
}

/// Writes and reads a memo, whose name is given without the prefix. Only reads unless the server
/// has the ClockReading::incarnation() `incarnation`.
Snapshot exchange_memo(Server& server, Connection::Write write, std::string_view key,
                       std::uint64_t incarnation = 0) {
  const std::string item = server.options().prefix + std::string(write.key);
  write.key = item;
  return server.ask(key, [&](Connection& connection) {
    server.clock_reader().read_if_new(connection);
    return connection.write_and_read(
        incarnation == connection.incarnation() ? write : Connection::Write{.key = item});
  });
}

/// Writes what `change` makes of the memo, until it returns nothing.
template <class Change>
void update_memo(Server& server, std::string_view key, std::string_view name,
                 const Change& change) {
  constexpr int max_tries = 16;  // each failed try means that another client has written the memo
  Snapshot found = exchange_memo(server, {.key = name}, key);
  for (int tries = 0; tries < max_tries; ++tries) {
    const std::optional<Memo> next = change(memo_in(found));
    if (!next) return;
    found = exchange_memo(server,
                          {.key = name,
                           .command = found.lock ? Server::Command::cas : Server::Command::add,
                           .value = next->encode(),
                           .cas = found.lock ? found.lock->cas : Cas{}},
                          key, found.incarnation);
    if (found.as_sent || !found.lock) return;  // a full server keeps no memo
  }
}

}  // namespace

bool write_granted_memo(Server& server, std::string_view key, const Admission& admission) {
  if (!admission.needs_memo) return true;

  const CacheGeneration& cache_generation = admission.cache_generation;
  const std::string memo_entry = granted_memo_entry(cache_generation.metadata_id);
  const Connection::Write write{.key = granted_memo,
                                .command = Server::Command::append_or_add,
                                .log_ops = memo_entry,
                                .value = memo_entry};
  if (exchange_memo(server, write, key, cache_generation.incarnation).incarnation !=
      cache_generation.incarnation)
    return false;
  server.restart_tracker().note_grant(cache_generation.metadata_id);
  return true;
}

bool has_granted(const Snapshot& memo) {
  return memo.lock && shows_grant(memo.lock->value, CacheGeneration::of(memo).metadata_id);
}

Key granted_key(const std::string& prefix) {
  return Key::from_item(prefix, prefix + std::string(granted_memo)).value();
}

void note_earlier_lease(Server& server, std::string_view key, std::uint64_t id, milliseconds lease,
                        WriteAs role) {
  const Memo ours{id, static_cast<std::uint64_t>(lease.count())};
  update_memo(server, key, earlier_memo, [&](const std::optional<Memo>& found) {
    const bool is_needed =
        found && found->subject == id ? found->number < ours.number : role == WriteAs::maker;
    return is_needed ? std::optional(ours) : std::nullopt;
  });
}

std::optional<milliseconds> earlier_lease(Server& server, std::string_view key, std::uint64_t id) {
  const auto memo = memo_in(exchange_memo(server, {.key = earlier_memo}, key));
  if (!memo || memo->subject != id) return std::nullopt;
  return milliseconds(memo->number);
}

void note_unconfirmed(Server& server, std::string_view key, std::uint64_t cas, std::int64_t time) {
  const Memo ours{cas, static_cast<std::uint64_t>(time)};
  update_memo(server, key, doubt_memo, [&](const std::optional<Memo>& found) {
    return found && found->subject == cas ? std::nullopt : std::optional(ours);
  });
}

std::optional<Memo> last_unconfirmed(Server& server, std::string_view key) {
  return memo_in(exchange_memo(server, {.key = doubt_memo}, key));
}

}  // namespace memcachedlock::detail
