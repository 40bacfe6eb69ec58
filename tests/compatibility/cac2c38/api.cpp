// The public names of the library at cac2c38: see api.hpp. This file is never edited to fit a
// change of the library.
//
// Later releases have changed the addresses of list_locks() and BasicLock::lock(). They have
// overloaded fence(), Lease::fencing_token() and PostgresLock::lock().
#include "../api.hpp"

namespace api::at_cac2c38 {

void declarations() {
  FUNCTION(MemcachedClient::from_environment, (), ->MemcachedClient);
  MEMBER(MemcachedClient, servers, (), const noexcept->const vector<ServerAddress>&);
  MEMBER(MemcachedClient, options, (), const noexcept->const ClientOptions&);
  MEMBER(MemcachedClient, server_of, (string_view, string_view), const->const ServerAddress&);
  FUNCTION(diagnose, (const MemcachedClient&, const ServerAddress&, int), ->Diagnosis);
  FUNCTION(traffic, (const MemcachedClient&, const ServerAddress&), ->Traffic);
  MEMBER(Error, key, (), const noexcept->const string&);
  MEMBER(Error, server, (), const noexcept->const string&);
  FUNCTION(inspect, (const MemcachedClient&, string_view, string_view), ->optional<LockStatus>);
  FUNCTION(break_lock, (const MemcachedClient&, const LockStatus&), ->Broken);
  MEMBER(Key, text, (), const noexcept->const string&);
  MEMBER(Key, item, (), const noexcept->const string&);
  FUNCTION(Key::from_item, (string_view, string_view), ->optional<Key>);
  FUNCTION(Key::epoch_item, (string_view), ->string);
  MEMBER(FencingToken, to_string, (), const->string);
  MEMBER(Lease, owns_lock, (), const->bool);
  MEMBER(Lease, remaining, (), const->milliseconds);
  MEMBER_OVERLOAD(Lease, fencing_token, (), const->FencingToken);
  MEMBER(Lease, lost, (), const->stop_token);
  MEMBER(BasicLock, try_lock, (), ->bool);
  MEMBER(BasicLock, unlock, (), noexcept->void);
  MEMBER(BasicLock, release, (), ->Release);
  MEMBER(BasicLock, extend, (), ->bool);
  MEMBER(BasicLock, owns_lock, (), const->bool);
  MEMBER(BasicLock, remaining, (), const->milliseconds);
  MEMBER(BasicLock, fencing_token, (), const->FencingToken);
  MEMBER(BasicLock, lost, (), const->stop_token);
  MEMBER(BasicLock, lease, (), const->Lease);
  OVERLOAD(to_string, (EventKind), noexcept->string_view);
  OVERLOAD(to_string, (LockType), noexcept->string_view);
  MEMBER(Observer, on_event, (const Event&), ->void);
  MEMBER(Observer, on_round_trip, (string_view, nanoseconds), ->void);
  MEMBER(LogObserver, on_event, (const Event&), ->void);
  FUNCTION(OwnerId::this_thread, (), ->OwnerId);
  FUNCTION(OwnerId::unique, (), ->OwnerId);
  FUNCTION(OwnerId::named, (string_view), ->OwnerId);
  MEMBER(OwnerId, resolved, (), const->OwnerId);
  MEMBER(OwnerId, is_named, (), const noexcept->bool);
  MEMBER(OwnerId, word, (), const->string);
  MEMBER(OwnerId, number, (), const noexcept->uint64_t);
  MEMBER(ServerAddress, is_unix_socket, (), const noexcept->bool);
  MEMBER(ServerAddress, to_string, (), const->string);
  FUNCTION(parse_servers, (string_view), ->vector<ServerAddress>);
  FUNCTION(servers_from_environment, (), ->string);
  MEMBER(SomeTransaction, operator*, (), noexcept->Work&);
  MEMBER(SomeTransaction, operator->, (), noexcept->Work*);
  MEMBER(SomeTransaction, keep, (Handover), ->void);
  MEMBER(SomeTransaction, commit, (), ->void);
  MEMBER_OVERLOAD(SomeTransaction, abort, (), ->void);
  MEMBER(SomeTransaction, abort_for_retry, (), ->void);
  FUNCTION(SomeTransaction::handling_conflict, (), ->bool);
  MEMBER(Handover, operator(), (), const->void);
  MEMBER(Handover, reserve, (), const->void);
  MEMBER(ZLockOptions, lock_options, (), const->LockOptions);
  MEMBER(SomeZLock, reserve, (), ->void);
  MEMBER(SomeZLock, hand_over, (), ->Handover);

  FIELDS(Traffic, FIELD(uint64_t, reads), FIELD(uint64_t, writes), FIELD(uint64_t, swaps),
         FIELD(uint64_t, refused_swaps), FIELD(uint64_t, evictions), FIELD(seconds, uptime));
  FIELDS(FencingToken, FIELD(uint64_t, epoch), FIELD(uint64_t, sequence));
  FIELDS(ServerAddress, FIELD(string, host), FIELD(std::uint16_t, port));
  ENUMERATORS(Protocol, text, binary);
  ENUMERATORS(Broken, freed, changed);
  ENUMERATORS(Release, released, lost, unavailable);
  ENUMERATORS(LockType, lock, rlock, zlock);
  ENUMERATORS(OnUnavailable, fail, proceed);
  ENUMERATORS(RestartGuard, known, strict, off);
  ENUMERATORS(Transaction, inside, outside);
}

struct OwnObserver : Observer {
  void on_event(const Event& event) override;
  void on_round_trip(string_view server, nanoseconds duration) override;
};

struct OwnLock : BasicLock {
  explicit OwnLock(const MemcachedClient& client) : BasicLock(client, "key", {}, LockType::lock) {
    reserve(1s);
    notify(EventKind::conflict);
    notify(EventKind::retried, 1);
    use(SteadyTime());
  }
};

template <std::derived_from<Error>... Errors>
void make_errors() {
  (use(Errors("what"), Errors("what", "key"), Errors("what", "key", "server")), ...);
}

/// Constructors, operators, templates and default arguments.
void calls(const MemcachedClient& client) {
  const auto& server = client.server_of("key");
  use(MemcachedClient("host"), MemcachedClient("host", {.prefix = "p:", .connections = 1}));
  use(diagnose(client, server), list_locks(client, server), inspect(client, "key"));
  use(Key("prefix", "scope", "key"), Lease(), DontLock(), OwnObserver(), LogObserver(),
      LogObserver([](string_view) {}));
  make_errors<Error, Unavailable, ServerError, LeaseLost, InvalidKey, InvalidServers, InvalidOption,
              TimedOut, Cancelled>();
  MEMBER(FencingToken, operator bool, (), const noexcept->bool);
  static_assert(std::three_way_comparable<FencingToken> &&
                std::three_way_comparable<ServerAddress>);
  static_assert(std::equality_comparable<Participant> && std::equality_comparable<OwnerId>);
  static_assert(std::copyable<MemcachedClient> && std::copyable<Lease> && std::copyable<Handover>);
  static_assert(std::movable<Lock> && std::movable<RLock> && std::movable<SomeZLock>);
  static_assert(TimedLockable<Lock>);

  use(Lock(client, "key"), RLock(client, "key"), ZLock<AnyOf<Conflict>>(client, "key"));
  use(Lock(client, "key", {1s, 1ms}), RLock(client, "key", {.fair = true}),
      Handover(SomeZLock(client, "key", {.max_attempts = 1})));
  some<Lock>().lock();
  some<Lock>().lock(stop_token());
  MEMBER_OVERLOAD(BasicLock, try_lock_for, (const seconds&), ->bool);
  MEMBER_OVERLOAD(BasicLock, try_lock_until, (const sys_seconds&), ->bool);
  some<SomeZLock>().run([](const Lease&, bool) {});
  run_transaction<SomeTransaction>(some<int>(), some<void(SomeTransaction&)>());
  pass(run_transaction<SomeTransaction, int, void (&)(SomeTransaction&)>)(
      some<int>(), some<void(SomeTransaction&)>(), 3);

  use(with_lock(key_of, edit)(1), with_lock(key_of, edit, 1s, 1ms), with_lock(client, key_of, edit),
      with_lock(client, key_of, edit, 1s, 1ms), with_lock(client, key_of, edit, {.renew = true}));
  use(with_rlock(key_of, edit)(1), with_rlock(key_of, edit, 1s, 1ms),
      with_rlock(client, key_of, edit), with_rlock(client, key_of, edit, 1s, 1ms),
      with_rlock(client, key_of, edit, {.renew = true}));
  use(with_zlock<Conflict>(key_of, edit)(1), with_zlock<Conflict>(key_of, edit, 1s, 1ms),
      with_zlock<Conflict>(client, key_of, edit),
      with_zlock<Conflict>(client, key_of, edit, 1s, 1ms),
      with_zlock<Conflict>(client, key_of, edit, {.renew = true}));
  auto& make_lock = some<std::timed_mutex&(const string&)>();
  use(with_lockable(make_lock, key_of, edit)(1), with_lockable(make_lock, key_of, edit, 1s));
}

#ifdef WITH_STORE
void with_store() { OVERLOAD(fence, (Store, const string&, const FencingToken&), ->void); }
#endif

#ifdef WITH_SQLITE
void with_sqlite() {
  MEMBER(SqliteError, code, (), const noexcept->int);
  FUNCTION(check_sqlite, (sqlite3*, int), ->void);
  MEMBER(SqliteTransaction, commit, (), ->void);
  MEMBER(SqliteTransaction, abort, (), ->void);
  use(SqliteError("what", 1), SqliteConflict("what"), SqliteConflict("what", 1),
      SqliteTransaction(nullptr), LockedSqliteTransaction(nullptr), sqlite_fence_table);
}
#endif

#ifdef WITH_POSTGRES
void with_postgres() {
  MEMBER_OVERLOAD(PostgresLock, lock, (), ->void);
  MEMBER(PostgresLock, try_lock, (), ->bool);
  MEMBER(PostgresLock, unlock, (), noexcept->void);
  MEMBER(PostgresLock, owns_lock, (), const->bool);
  MEMBER_OVERLOAD(PostgresLock, try_lock_for, (const seconds&), ->bool);
  MEMBER_OVERLOAD(PostgresLock, try_lock_until, (const sys_seconds&), ->bool);
  auto& connection = some<pqxx::connection>();
  use(PostgresLock(connection, "key"), PostgresTransaction(connection), PostgresConflict(),
      postgres_fence_table);
}
#endif

#ifdef WITH_OTHERS
void with_others() {
  MEMBER(PrometheusObserver, on_event, (const Event&), ->void);
  MEMBER(PrometheusObserver, on_round_trip, (string_view, nanoseconds), ->void);
  use(PrometheusObserver(nullptr), PrometheusObserver(nullptr, 10));
  const auto executor = some<boost::asio::io_context>().get_executor();
  async_lock(executor, some<BasicLock>(), boost::asio::detached);
  async_try_lock_for(executor, some<BasicLock>(), 1s, boost::asio::detached);
  async_release(executor, some<BasicLock>(), boost::asio::detached);
  async_lock(executor, std::ref(some<Lock>()), boost::asio::detached);
}
#endif

}  // namespace api::at_cac2c38

/// Argument-dependent lookup.
void unqualified_at_cac2c38() {
  const auto& client = some<memcachedlock::MemcachedClient>();
  const auto& server = client.server_of("key");
  use(diagnose(client, server), traffic(client, server), list_locks(client, server),
      break_lock(client, *inspect(client, "key")), to_string(memcachedlock::LockType::lock));
  use(with_lock(client, api::key_of, api::edit), with_rlock(client, api::key_of, api::edit),
      with_zlock<api::Conflict>(client, api::key_of, api::edit));
#ifdef WITH_STORE
  fence(some<Store>(), "key", memcachedlock::FencingToken());
#endif
}
