// The public names of the library at d3d1db5: see api.hpp. This file is never edited to fit a
// change of the library.
#include "../api.hpp"

namespace api::at_d3d1db5 {

void declarations() {
  MEMBER(Diagnosis, problem, (), const noexcept->const string &);
  MEMBER(Diagnosis, has_served_locks, (), const noexcept->bool);
  MEMBER(Diagnosis, needs_login, (), const noexcept->bool);
  MEMBER(Participant, acquisition_id, (), const noexcept->const string &);
  FUNCTION(own_token_prefix, (), ->string);
  MEMBER(Key, copy, (string_view, int), const->Key);
  MEMBER(Key, placed_by, (), const noexcept->const string &);
  MEMBER(Key, number, (), const noexcept->int);
  MEMBER(Lease, fencing_tokens, (), const->std::map<string, FencingToken>);
  MEMBER_OVERLOAD(BasicLock, lock, (), &&->void);
  MEMBER_OVERLOAD(BasicLock, lock, (const stop_token &), &&->void);
  MEMBER_OVERLOAD(BasicLock, lock_shared, (), &&->void);
  MEMBER_OVERLOAD(BasicLock, lock_shared, (const stop_token &), &&->void);
  MEMBER_OVERLOAD(LockSet, lock, (), &&->void);
  MEMBER_OVERLOAD(LockSet, lock, (const stop_token &), &&->void);
  MEMBER(ServerState, problem, (), const noexcept->const string &);
  MEMBER(OwnerId, name, (), const noexcept->const string &);

  FIELDS(Event, FIELD(EventKind, kind), FIELD(string_view, key), FIELD(string_view, scope),
         FIELD(string_view, server), FIELD(LockType, lock), FIELD(Mode, mode), FIELD(int, slots),
         FIELD(nanoseconds, duration), FIELD(int, attempt), FIELD(FencingToken, token),
         FIELD(string_view, detail), FIELD(bool, ends_contention), FIELD(GiveUp, give_up),
         FIELD(Release, release), FIELD(uint64_t, wait));
  FIELDS(ZLockOptions, FIELD(milliseconds, timeout), FIELD(milliseconds, interval),
         FIELD(bool, renew), FIELD(string, scope), FIELD(OwnerId, owner),
         FIELD(OnUnavailable, on_unavailable), FIELD(RestartGuard, restart_guard),
         FIELD(bool, fair), FIELD(milliseconds, max_wait), FIELD(milliseconds, max_hold),
         FIELD(int, max_attempts), FIELD(Transaction, transaction),
         FIELD(milliseconds, reservation),
         FIELD(std::function<void(DeferredRelease)>, until_transaction_ends));
}

/// Constructors, operators, templates and default arguments.
void calls(const MemcachedClient &client) {
  use(MajorityLock(client, "key"), MajorityLock(client, "key", {.max_hold = 1min}));
  static_assert(std::derived_from<MajorityLock, LockSet>);
  static_assert(GrantKind::notified == GrantKind::told && GrantKind::polled == GrantKind::found);
}

#ifdef WITH_STORE
void with_store() { OVERLOAD(fence, (Store, const Lease &), ->void); }
#endif

}  // namespace api::at_d3d1db5

/// Argument-dependent lookup.
void unqualified_at_d3d1db5() {
#ifdef WITH_STORE
  fence(some<Store>(), memcachedlock::Lease());
#endif
}
