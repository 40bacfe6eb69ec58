#include "notes.hpp"

#include <algorithm>

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

std::optional<Note> note_in(const Snapshot& found) {
  return found.lock ? Note::parse(found.lock->value) : std::nullopt;
}

/// Writes what `change` makes of the note, until it returns nothing.
template <class Change>
void update_note(Server& server, std::string_view key, std::string_view name,
                 const Change& change) {
  constexpr int max_tries = 16;  // each failed try means that another client has written the note
  Snapshot found = server.exchange_note({.key = name}, key);
  for (int tries = 0; tries < max_tries; ++tries) {
    const std::optional<Note> next = change(note_in(found));
    if (!next) return;
    found = server.exchange_note({.key = name,
                                  .how = found.lock ? Server::How::cas : Server::How::add,
                                  .value = next->encode(),
                                  .cas = found.lock ? found.lock->cas : Cas{}},
                                 key, found.start);
    if (found.as_sent || !found.lock) return;  // a full server keeps no note
  }
}

}  // namespace

bool note_granted(Server& server, std::string_view key, std::uint64_t start) {
  const Connection::Write add{.key = granted_note, .how = Server::How::add, .value = "1"};
  return server.exchange_note(add, key, start).start == start;
}

Snapshot read_granted(Server& server, std::string_view key, milliseconds limit) {
  return server.exchange_note({.key = granted_note}, key, 0, limit);
}

void note_earlier_lease(Server& server, std::string_view key, std::uint64_t id, milliseconds lease,
                        NoteAs role) {
  const Note ours{id, static_cast<std::uint64_t>(lease.count())};
  update_note(server, key, earlier_note, [&](const std::optional<Note>& found) {
    const bool is_needed =
        found && found->subject == id ? found->number < ours.number : role == NoteAs::maker;
    return is_needed ? std::optional(ours) : std::nullopt;
  });
}

std::optional<milliseconds> earlier_lease(Server& server, std::string_view key, std::uint64_t id) {
  const auto note = note_in(server.exchange_note({.key = earlier_note}, key));
  if (!note || note->subject != id) return std::nullopt;
  return milliseconds(note->number);
}

void note_doubt(Server& server, std::string_view key, std::uint64_t cas, std::int64_t time) {
  const Note ours{cas, static_cast<std::uint64_t>(time)};
  update_note(server, key, doubt_note, [&](const std::optional<Note>& found) {
    return found && found->subject == cas ? std::nullopt : std::optional(ours);
  });
}

std::optional<Note> last_doubt(Server& server, std::string_view key) {
  return note_in(server.exchange_note({.key = doubt_note}, key));
}

}  // namespace memcachedlock::detail
