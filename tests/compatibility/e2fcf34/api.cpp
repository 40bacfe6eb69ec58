// The public names of the library at e2fcf34: see api.hpp. This file is never edited to fit a
// change of the library.
#include "../api.hpp"

#include <memcachedlock/testing.hpp>

namespace api::at_e2fcf34 {

void declarations() {
  FUNCTION(tls_from_environment, (), ->optional<TlsOptions>);
  FUNCTION(FencingToken::refused, (), noexcept->FencingToken);
  MEMBER(Lease, key_space, (), const->string);
  MEMBER(LockSet, lock_shared, (const stop_token&), &->void);
  MEMBER(LockSet, try_lock_shared, (), ->bool);
  MEMBER(LockSet, unlock_shared, (), noexcept->void);
  MEMBER(testing::Server, address, (), const noexcept->const string&);
  MEMBER(testing::Server, stop, (), ->void);
  MEMBER(testing::Server, restart, (), ->void);
  MEMBER(testing::Server, pause, (), ->void);
  MEMBER(testing::Server, resume, (), ->void);
  MEMBER(testing::Server, take_away, (string_view, string_view, string_view), ->bool);
  MEMBER(LockedWorker, status, (), const->WorkerStatus);

  FIELDS(TlsOptions, FIELD(string, ca_file), FIELD(string, certificate_file),
         FIELD(string, key_file), FIELD(string, server_name), FIELD(bool, notify));
  FIELDS(ClientOptions, FIELD(milliseconds, connect_timeout),
         FIELD(milliseconds, operation_timeout), FIELD(milliseconds, restart_window),
         FIELD(string, prefix), FIELD(Protocol, protocol), FIELD(string, sasl_user),
         FIELD(string, sasl_password), FIELD(std::size_t, connections), FIELD(bool, notify),
         FIELD(std::shared_ptr<Observer>, observer), FIELD(optional<TlsOptions>, tls));
  FIELDS(Diagnosis, FIELD(string, trouble), FIELD(string, version),
         FIELD(nanoseconds, round_trip_p50), FIELD(nanoseconds, round_trip_p99),
         FIELD(seconds, uptime), FIELD(seconds, clock_offset), FIELD(bool, used),
         FIELD(optional<milliseconds>, epoch_age), FIELD(bool, tells_settings),
         FIELD(bool, compare_and_swap), FIELD(bool, evicts), FIELD(uint64_t, evictions),
         FIELD(uint64_t, out_of_memory), FIELD(uint64_t, memory), FIELD(uint64_t, memory_used),
         FIELD(uint64_t, items), FIELD(uint64_t, connections), FIELD(uint64_t, most_connections),
         FIELD(bool, login), FIELD(string, list), FIELD(string, differs),
         FIELD(optional<bool>, notified), FIELD(optional<sys_seconds>, certificate_end),
         FIELD(optional<sys_seconds>, client_certificate_end));
  FIELDS(Participant, FIELD(string, token), FIELD(string, host), FIELD(int, pid),
         FIELD(int, thread), FIELD(string, note));
  FIELDS(LockOptions, FIELD(milliseconds, timeout), FIELD(milliseconds, interval),
         FIELD(bool, renew), FIELD(string, scope), FIELD(OwnerId, owner),
         FIELD(OnUnavailable, on_unavailable), FIELD(RestartGuard, restart_guard),
         FIELD(bool, fair), FIELD(Mode, mode), FIELD(int, slots), FIELD(milliseconds, at_least),
         FIELD(milliseconds, max_wait), FIELD(milliseconds, max_hold), FIELD(bool, majority),
         FIELD(string, note));
  FIELDS(WorkerOptions, FIELD(milliseconds, timeout), FIELD(milliseconds, interval),
         FIELD(string, scope), FIELD(int, slots), FIELD(RestartGuard, restart_guard),
         FIELD(milliseconds, margin), FIELD(milliseconds, pause), FIELD(milliseconds, max_hold),
         FIELD(bool, majority), FIELD(string, note));
  FIELDS(WorkerStatus, FIELD(WorkerState, state), FIELD(string, last_error),
         FIELD(uint64_t, failures));
  ENUMERATORS(WorkerState, waiting, leading, failing);
}

/// Constructors, operators, templates and default arguments.
void calls(const MemcachedClient& client) {
  MEMBER_OVERLOAD(BasicLock, try_lock_for, (const seconds&, const stop_token&), ->bool);
  MEMBER_OVERLOAD(BasicLock, try_lock_until, (const sys_seconds&, const stop_token&), ->bool);
  MEMBER_OVERLOAD(BasicLock, try_lock_shared_for, (const seconds&, const stop_token&), ->bool);
  MEMBER_OVERLOAD(BasicLock, try_lock_shared_until,
                  (const sys_seconds&, const stop_token&), ->bool);
  MEMBER_OVERLOAD(LockSet, try_lock_for, (const seconds&, const stop_token&), ->bool);
  MEMBER_OVERLOAD(LockSet, try_lock_until, (const sys_seconds&, const stop_token&), ->bool);
  MEMBER_OVERLOAD(LockSet, try_lock_shared_for, (const seconds&, const stop_token&), ->bool);
  MEMBER_OVERLOAD(LockSet, try_lock_shared_until, (const sys_seconds&, const stop_token&), ->bool);
  LockSet set(client, {"a", "b"});
  set.lock_shared();
  use(set.try_lock_shared_for(1s), set.try_lock_shared_until(steady_clock::now()));
  use(testing::Server().take_away("key"));
  static_assert(std::equality_comparable<TlsOptions> && FencingToken::refused() != FencingToken());

  const stop_token stop;
  some<SomeZLock>().run([] {});
  some<SomeZLock>().run([] {}, stop);
  some<SomeZLock>().run([](const Lease&, bool) {}, stop);
  auto locked = with_lock(key_of, edit, {.renew = true});
  use(locked.with_stop(stop)(1), std::as_const(locked).with_stop(stop)(1),
      with_rlock(key_of, edit, {.renew = true}).with_stop(stop)(1),
      with_zlock<Conflict>(key_of, edit, {.max_attempts = 1}));
}

#ifdef WITH_STORE
void with_store() {
  OVERLOAD(fence, (Store, const string&, const FencingToken&, const FenceOptions&), ->void);
  OVERLOAD(fence, (Store, const Lease&, const FenceOptions&), ->void);
  FUNCTION(create_fence_table, (Store, const FenceOptions&), ->void);
  OVERLOAD(reset_fence, (Store, const string&, const FenceOptions&), ->void);
  FIELDS(FenceOptions, FIELD(string, schema));
  Store store = some<Store>();
  create_fence_table(store, {.schema = "locks"});
  reset_fence(store, {"key", 3}, {"locks"});
  fence(store, "key", {1, 1}, {});
  fence(store, Lease(), {.schema = "locks"});
  OVERLOAD(fence, (Store, const vector<string>&, const Lease&, const FenceOptions&), ->void);
}
#endif

#ifdef WITH_POSTGRES
void with_postgres() {
  MEMBER_OVERLOAD(PostgresLock, lock, (const stop_token&), ->void);
  MEMBER_OVERLOAD(PostgresLock, try_lock_for, (const seconds&, const stop_token&), ->bool);
  MEMBER_OVERLOAD(PostgresLock, try_lock_until, (const sys_seconds&, const stop_token&), ->bool);
}
#endif

#ifdef WITH_OTHERS
void with_others() {
  auto& loop = some<boost::asio::io_context>();
  auto& set = some<LockSet>();
  auto& body = some<boost::asio::awaitable<int>(const Lease&)>();
  const auto& token = boost::asio::use_awaitable;
  use(async_lock(loop, set, token), async_try_lock_for(loop, set, 1s, token),
      async_release(loop, set, token), async_extend(loop, set, token),
      async_with_lock(loop, set, &body, token));
}
#endif

}  // namespace api::at_e2fcf34

/// Argument-dependent lookup.
void unqualified_at_e2fcf34() {
  use(with_lock(api::key_of, api::edit, memcachedlock::LockOptions()));
#ifdef WITH_STORE
  const memcachedlock::FenceOptions options;
  create_fence_table(some<Store>(), options);
  reset_fence(some<Store>(), "key", options);
  fence(some<Store>(), "key", {1, 1}, options);
#endif
}

#ifdef WITH_STORE
/// A program's own overloads win for its own type, and the library's functions win for the store.
namespace overloads_at_e2fcf34 {

struct Db {
  Db(Store store);
  operator Store() const;
};
int create_fence_table(const Db&, const memcachedlock::FenceOptions&);
int reset_fence(const Db&, const std::string&, const memcachedlock::FenceOptions&);

void calls(Db& db, Store store, const memcachedlock::FenceOptions& options) {
  use(create_fence_table(db, options), reset_fence(db, "key", options));
  static_assert(std::is_void_v<decltype(create_fence_table(store, options))>);
  static_assert(std::is_void_v<decltype(reset_fence(store, "key", options))>);
}

/// A qualified call never reaches the program's overloads, which may be its callers.
struct Wrapper {
  operator Store() const;
};
void create_fence_table(const Wrapper&, const memcachedlock::FenceOptions&) = delete;
void reset_fence(const Wrapper&, const std::string&, const memcachedlock::FenceOptions&) = delete;

void qualified(const Wrapper& wrapper) {
  memcachedlock::create_fence_table(wrapper);
  memcachedlock::reset_fence(wrapper, "key");
}

}  // namespace overloads_at_e2fcf34
#endif
