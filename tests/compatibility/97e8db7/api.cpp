// The public names of the library at 97e8db7: see api.hpp. This file is never edited to fit a
// change of the library.
#include "../api.hpp"

namespace api::at_97e8db7 {

void declarations() {
  MEMBER(DeferredRelease, operator(), (), const->void);
  MEMBER(DeferredRelease, reserve, (), const->void);
  MEMBER(ServersDiffer, ours, (), const noexcept->const string&);
  MEMBER(ServersDiffer, theirs, (), const noexcept->const string&);
  MEMBER(SlotsDiffer, ours, (), const noexcept->int);
  MEMBER(SlotsDiffer, theirs, (), const noexcept->int);
  FUNCTION(list_locks,
           (const MemcachedClient&, const ServerAddress&, milliseconds), ->vector<LockStatus>);
  MEMBER(Key, given, (), const noexcept->const string&);
  FUNCTION(Key::server_item, (string_view), ->string);
  MEMBER_OVERLOAD(Lease, fencing_token, (string_view), const->FencingToken);
  MEMBER_OVERLOAD(BasicLock, lock, (), &->void);
  MEMBER_OVERLOAD(BasicLock, lock, (const stop_token&), &->void);
  MEMBER_OVERLOAD(BasicLock, lock_shared, (), &->void);
  MEMBER_OVERLOAD(BasicLock, lock_shared, (const stop_token&), &->void);
  MEMBER(BasicLock, try_lock_shared, (), ->bool);
  MEMBER(BasicLock, unlock_shared, (), noexcept->void);
  MEMBER(BasicLock, waive_at_least, (), noexcept->void);
  MEMBER(BasicLock, key, (), const noexcept->const string&);
  MEMBER(BasicLock, server, (), const noexcept->const string&);
  MEMBER_OVERLOAD(LockSet, lock, (), &->void);
  MEMBER_OVERLOAD(LockSet, lock, (const stop_token&), &->void);
  MEMBER(LockSet, try_lock, (), ->bool);
  MEMBER(LockSet, unlock, (), noexcept->void);
  MEMBER(LockSet, release, (), ->Release);
  MEMBER(LockSet, waive_at_least, (), noexcept->void);
  MEMBER(LockSet, extend, (), ->bool);
  MEMBER(LockSet, owns_lock, (), const->bool);
  MEMBER(LockSet, remaining, (), const->milliseconds);
  MEMBER(LockSet, fencing_token, (string_view), const->FencingToken);
  MEMBER(LockSet, lost, (), const->stop_token);
  MEMBER(LockSet, lease, (), const->Lease);
  MEMBER(LockSet, lost_keys, (), const->const vector<string>&);
  MEMBER(LockSet, keys, (), const->const vector<string>&);
  FUNCTION(show_servers, (const MemcachedClient&), ->vector<ServerState>);
  FUNCTION(move_servers, (const MemcachedClient&, string_view, const MoveOptions&), ->Moved);
  OVERLOAD(to_string, (GiveUp), noexcept->string_view);
  OVERLOAD(to_string, (GrantKind), noexcept->string_view);
  MEMBER(Observer, on_grant, (string_view, GrantKind), ->void);
  OVERLOAD(to_string, (Mode), noexcept->string_view);
  MEMBER(SomeTransaction, keep, (DeferredRelease), ->void);
  MEMBER(LockedWorker, is_leader, (), const->bool);
  MEMBER(LockedWorker, leading_since, (), const->optional<system_clock::time_point>);
  MEMBER(LockedWorker, fencing_token, (), const->FencingToken);
  MEMBER(LockedWorker, step_down, (), ->void);
  MEMBER(SomeZLock, defer_release, (), ->DeferredRelease);
  MEMBER(SomeZLock, hand_over, (), ->DeferredRelease);

  FIELDS(LockStatus, FIELD(string, key), FIELD(string, item), FIELD(string, server),
         FIELD(string, moves_to), FIELD(bool, reserved), FIELD(string, owner), FIELD(Mode, mode),
         FIELD(int, slots), FIELD(vector<Participant>, holders),
         FIELD(vector<Participant>, waiters), FIELD(milliseconds, timeout),
         FIELD(optional<milliseconds>, lease_left), FIELD(optional<milliseconds>, held_for),
         FIELD(microseconds, usual_hold), FIELD(uint64_t, releases), FIELD(FencingToken, token));
  FIELDS(ServerState, FIELD(string, server), FIELD(string, trouble), FIELD(string, list),
         FIELD(string, next), FIELD(bool, in_use), FIELD(bool, confirmed), FIELD(string, id),
         FIELD(uint64_t, epoch), FIELD(milliseconds, longest_lease));
  FIELDS(MoveProgress, FIELD(MoveProgress::Step, step), FIELD(milliseconds, left),
         FIELD(string, from), FIELD(string, to));
  FIELDS(MoveOptions, FIELD(MoveOptions::Part, part), FIELD(optional<milliseconds>, wait),
         FIELD(vector<ServerAddress>, gone),
         FIELD(std::function<void(const MoveProgress&)>, progress), FIELD(stop_token, stop));
  ENUMERATORS(MoveProgress::Step, begin, wait, finish);
  ENUMERATORS(MoveOptions::Part, all, begin, finish);
  ENUMERATORS(Moved, moved, begun, already);
  ENUMERATORS(EventKind, acquired, contended, given_up, released, extended, lost, reserved,
              conflict, retried, unavailable, misused, proceeded_unlocked, restart_seen,
              servers_differ, servers_moved, leading, stepped_down);
  ENUMERATORS(GiveUp, none, timed_out, cancelled, unavailable, lost, entered, refused);
  ENUMERATORS(GrantKind, told, found, late);
  ENUMERATORS(Mode, exclusive, shared);
}

struct OwnObserver : LogObserver {
  void on_grant(string_view server, GrantKind kind) override;
};

template <class Base>
struct OwnLock : Base {
  using Base::notify;
  using Base::reserve;
};

/// Constructors, operators, templates and default arguments.
void calls(const MemcachedClient& client) {
  use(ServersDiffer("what", "ours", "theirs"), ServersDiffer("what", "a", "b", "key", "server"),
      SlotsDiffer("what", 1, 2), SlotsDiffer("what", 1, 2, "key", "server"), WouldDeadlock("what"));
  const vector<string> keys;
  use(LockSet(client, keys), LockSet(client, keys, {}), LockSet(client, keys, {}, LockType::rlock),
      LockSet(client, {"a", "b"}), LockSet(client, {"a", "b"}, {.slots = 2}), LockSet::max_keys);
  static_assert(std::movable<LockSet>);
  MEMBER_OVERLOAD(BasicLock, try_lock_shared_for, (const seconds&), ->bool);
  MEMBER_OVERLOAD(BasicLock, try_lock_shared_until, (const sys_seconds&), ->bool);
  MEMBER_OVERLOAD(LockSet, try_lock_for, (const seconds&), ->bool);
  MEMBER_OVERLOAD(LockSet, try_lock_until, (const sys_seconds&), ->bool);
  MEMBER(OwnLock<Lock>, reserve, (milliseconds), ->void);
  MEMBER(OwnLock<Lock>, notify, (EventKind, int, string_view), const noexcept->void);
  MEMBER(OwnLock<LockSet>, reserve, (milliseconds), ->void);
  MEMBER(OwnLock<LockSet>, notify, (EventKind, int, string_view), const noexcept->void);
  use(LockedWorker(client, "key", [](const stop_token&) {}),
      LockedWorker(client, "key", [](const Lease&) {}),
      LockedWorker(client, "key", [](const Lease&, const stop_token&) {}, {.slots = 2}));
  use(move_servers(client, "host"));
}

#ifdef WITH_STORE
void with_store() {
  FUNCTION(create_fence_table, (Store), ->void);
  FUNCTION(reset_fence, (Store, const string&), ->void);
  fence(some<Store>(), vector{"a", "b"}, Lease());
  const std::function<void(Store)> migration = create_fence_table;
  constexpr void (*reset)(Store, const string&) = reset_fence;
  use(migration, reset);
  (*pass(&create_fence_table))(some<Store>());
}
#endif

#ifdef WITH_SQLITE
void with_sqlite() {
  ENUMERATORS(SqliteBegin, deferred, immediate);
  use(SqliteTransaction(nullptr, SqliteBegin::immediate), SqliteImmediateTransaction(nullptr),
      LockedSqliteImmediateTransaction(nullptr));
}
#endif

#ifdef WITH_OTHERS
void with_others() {
  MEMBER(PrometheusObserver, on_grant, (string_view, GrantKind), ->void);
  auto& loop = some<boost::asio::io_context>();
  auto& lock = some<BasicLock>();
  auto& body = some<boost::asio::awaitable<int>(const Lease&)>();
  const auto& token = boost::asio::use_awaitable;
  use(async_lock(loop, lock, token), async_try_lock_for(loop, lock, 1s, token),
      async_release(loop, lock, token), async_extend(loop, lock, token),
      async_with_lock(loop, lock, &body, token));
  const auto executor =
      boost::asio::use_awaitable_t<>::executor_with_default<boost::asio::io_context::executor_type>(
          loop.get_executor());
  use(async_lock(executor, lock), async_try_lock_for(executor, lock, 1s),
      async_release(executor, lock), async_extend(executor, lock),
      async_with_lock(executor, lock, &body));
}
#endif

}  // namespace api::at_97e8db7

/// Argument-dependent lookup.
void unqualified_at_97e8db7() {
  const auto& client = some<memcachedlock::MemcachedClient>();
  use(show_servers(client), move_servers(client, "host"));
#ifdef WITH_OTHERS
  async_lock(some<boost::asio::io_context>(), some<memcachedlock::Lock>(), boost::asio::detached);
#endif
}
