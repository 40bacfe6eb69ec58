/* Growing leases and reentry (src/PROTOCOL.md), checked exhaustively by Spin (run.sh).
 *
 * A fail-open writer has a provisional first lease, from its own request or from the datagram of a grant. The
 * background thread renews that lease any number of times, and two fail-closed inner locks may reenter it
 * concurrently. A write may be rejected, or stay unacknowledged and arrive later or never. A competing client
 * (`rival`) removes the expired entry, holds the key, and releases it. Time passes in ticks between any two steps,
 * so each thread may stall or crash anywhere. The properties are listed above `observer`.
 *
 * With VISIBLE, the application has set `first_lease` and the lease is exposed. With STRICT, the holder is a
 * fail-closed waiter that is notified of its grant. With CROWDED, any renewal may be a `=`, as after two failed
 * rewrites. A crashed writer may then stay until its END, but all other properties hold.
 *
 * COUNT is left to watch.pml. Here, each write cancels any `!` in flight, and a response tells the holder whether its
 * write was stored. The record of a granted waiter is assumed to live as long as the record of a new holder.
 *
 * Spin finds an error in each variant. The second column names the rule of the specification that it omits, if any:
 *   GROW_BY_WORD       A lease grows by a `=` op, which does not raise LEASE_MS.
 *   NO_LIMIT           A lease grows beyond its `timeout`.
 *   NO_RESUME          A provisional lease is lost as soon as it expires.
 *   SHORT_ITEM         The record lives only as long as the provisional lease.
 *   RESUME_BY_ADD  P2  A renewal writes a missing entry again.
 *   RESUME_SEEN    P2  An exposed lease is resumed after it has expired. This needs VISIBLE, because a lease that
 *                      an inner lock has exposed does not expire before its `timeout`.
 *   BLIND_RELEASE  P2  The release of an expired provisional lease does not read its response.
 *   NO_EXTEND      X1  An inner lock reenters without extending the lease.
 *   REVEAL_FIRST   X1  A lease is exposed before the response to its extension.
 *   KEEP_GROWING   X1  That extension asks only for the next step of growth instead of the full `timeout`.
 *   NO_CONFIRM     Q1  A fail-closed waiter works before it confirms (with STRICT).
 *
 * With REACH, Spin must find a run that resumes an expired lease, and later exposes and reenters it.
 */

#ifndef TIMEOUT
#define TIMEOUT 4
#endif
#ifndef LATE
#define LATE 1 /* how many unacknowledged writes may be in flight at once */
#endif

#define FIRST 1 /* the first lease */
#define GRACE 1
#define SLACK 1 /* by how much END and EXPIRY are later than the end of a lease */

#define MAX(a, b) ((a) > (b) -> (a) : (b))
#define MIN(a, b) ((a) < (b) -> (a) : (b))
#define COUNT_DOWN(time) time = MAX(time, 1) - 1
#define SENT writes[LATE]

#define IS_HIDDEN (stage == hidden_growing || stage == widened) /* the lease is provisional */
#define IS_GROWING (stage == hidden_growing || stage == growing)
#define TO_LIMIT (TIMEOUT - MIN(age, TIMEOUT))
#define NEXT_TERM (IS_GROWING -> MIN(TIMEOUT, MAX(2 * age, FIRST)) : TIMEOUT) /* the duration of the next lease */
#define IS_HELD (!is_lost && (left > 0 || IS_RESUMABLE && TO_LIMIT > 0))
#define IS_EXPIRED (entry.confirmed -> entry.to_end == 0 || IS_WATCHED_OUT : entry.silent >= GRACE)
#define IS_WATCHED_OUT (entry.bounded && entry.silent >= entry.lease)

#if defined(CROWDED)
#define MAY_APPEND(ticks) true
#elif defined(GROW_BY_WORD)
#define MAY_APPEND(ticks) (ticks <= entry.lease || IS_GROWING)
#else
#define MAY_APPEND(ticks) (ticks <= entry.lease)
#endif

#ifdef NO_LIMIT
#define LONGEST_RENEWAL TIMEOUT
#else
#define LONGEST_RENEWAL TO_LIMIT
#endif

#if defined(NO_RESUME)
#define IS_RESUMABLE false
#elif defined(RESUME_SEEN)
#define IS_RESUMABLE true
#else
#define IS_RESUMABLE IS_HIDDEN
#endif

#ifdef SHORT_ITEM
#define FIRST_EXPIRY FIRST
#else
#define FIRST_EXPIRY (IS_HIDDEN -> TIMEOUT : entry.lease)
#endif

#ifdef BLIND_RELEASE
#define RELEASE_READS false
#else
#define RELEASE_READS (left == 0)
#endif

/* The stages combine the flags in spec/renewal_policy.hpp. In `hidden_growing` and `widened`, the lease is
 * provisional, and in `widened` it has stopped growing because an inner lock is extending it. `growing` is an
 * exposed first lease, and `whole` is a lease of the full `timeout`. Despite its name, the stage `provisional` is
 * a full lease for which no response has arrived yet, which the code recognizes by the time left. */
mtype = { hidden_growing, widened, growing, provisional, whole };
mtype = { word, rewrite, stored }; /* word: an appended op */
mtype = { waits, holds, has_released };

typedef Entry {
  byte lease;  /* LEASE_MS, in ticks */
  byte term;   /* the longest lease that was written, which a `=` does not show */
  byte to_end; /* ticks until END */
  byte silent; /* ticks since COUNT last rose, or since the grant */
  bool bounded;
  bool confirmed
}

typedef Write {
  mtype kind; /* 0 if it is rejected */
  byte term;
  byte to_end
}

/* The server and the network */
Entry entry;
bool is_there = true;
byte to_expiry;
Write writes[LATE + 1];

/* The holder */
mtype stage;
byte age;          /* ticks since the acquire was sent, or since the grant */
byte left = FIRST; /* ticks until the lease expires */
bool is_busy;      /* the mutex of the entry, which each request holds */
bool is_lost;
bool has_given_up; /* an inner lock could not extend the provisional lease, and has ended it */

/* What the properties need to know */
mtype rival_state = waits;
byte levels;        /* how many fail-closed acquires have begun */
byte to_timeout[2]; /* ticks until the `timeout` of each has elapsed */
byte promised;      /* ticks for which fail-closed code relies on the lock */
bool is_seen;       /* the lease is exposed */
#ifdef REACH
bool was_resumed;
#endif

hidden byte i;

inline forget(write) {
  write.kind = 0;
  write.term = 0;
  write.to_end = 0
}

inline change_cas_id() {
  for (i : 0 .. LATE) {
    if
    :: writes[i].kind == rewrite -> forget(writes[i])
    :: else
    fi
  }
  skip
}

inline set_entry(its_lease, its_end) {
  entry.lease = its_lease;
  entry.term = its_lease;
  entry.to_end = its_end;
  entry.silent = 0;
  entry.bounded = true;
  entry.confirmed = true
}

inline erase() {
  change_cas_id();
  set_entry(0, 0);
  is_there = false;
  to_expiry = 0
}

inline carry_out(write) {
  if
  :: write.kind == rewrite ->
     entry.lease = MAX(entry.lease, write.term);
     entry.bounded = true;
     entry.to_end = write.to_end;
     to_expiry = MAX(to_expiry, write.to_end)
  :: else -> entry.bounded = entry.bounded && write.term <= entry.lease
  fi;
  entry.term = MAX(entry.term, write.term);
  entry.to_end = MAX(entry.to_end, write.to_end);
  entry.silent = 0;
  entry.confirmed = true;
  write.kind = stored;
  change_cas_id()
}

/* A `=` cannot move EXPIRY, so it suffices only if the record lives long enough. */
inline send() {
  is_busy = true;
  SENT.to_end = SENT.term + SLACK;
  if
  :: SENT.kind = rewrite
  :: MAY_APPEND(SENT.term) && SENT.to_end <= to_expiry -> SENT.kind = word
  fi
}

/* The response to a stored write may be so late that the entry has been removed since. */
inline receive(is_renewed) {
  if
  :: SENT.kind == stored && IS_HELD ->
#ifdef REACH
     was_resumed = was_resumed || stage == hidden_growing && left == 0 && SENT.to_end > SLACK;
#endif
     left = MAX(SENT.to_end - SLACK, 0);
     is_renewed = true
  :: !is_there -> is_lost = true
  :: true /* the write is rejected or lost, or its response is lost */
  :: SENT.kind == word || SENT.kind == rewrite -> /* the write is still in flight */
     d_step {
       for (i : 0 .. LATE - 1) {
         writes[i].kind = writes[i + 1].kind;
         writes[i].term = writes[i + 1].term;
         writes[i].to_end = writes[i + 1].to_end
       }
       skip
     }
  fi;
  forget(SENT);
  is_busy = false
}

/* Stops the growth, so that the next renewal extends the lease to the full `timeout`. */
inline widen() {
#ifdef KEEP_GROWING
  skip
#else
  stage = (stage == hidden_growing -> widened : (stage == growing -> provisional : stage))
#endif
}

/* The holder's fencing token comes from its acquire, so any token of the competing client is higher. */
#define HAS_HIGHEST_TOKEN (rival_state == waits)

inline enter(ticks) {
#ifndef NO_EXTEND /* That variant must reach a second holder, and would fail here first. */
  assert(HAS_HIGHEST_TOKEN);
#endif
#ifdef REACH
  assert(!was_resumed);
#endif
  is_seen = true;
  promised = MAX(promised, ticks)
}

proctype background() {
  do
  :: atomic {
       !is_busy && IS_HELD && left < LONGEST_RENEWAL ->
       SENT.term = MIN(NEXT_TERM, LONGEST_RENEWAL);
       send()
     }
     atomic { receive(_) }
  od
}

/* A fail-closed inner lock. If it finds a full lease, it shares the `timeout` of the first inner lock. */
proctype level(byte at) {
  bool is_extended;
  atomic {
    levels == at && IS_HELD ->
    levels++;
    if
    :: stage == whole -> enter(to_timeout[0]); goto done
    :: else -> to_timeout[at] = TIMEOUT; widen()
    fi
  }
#ifdef REVEAL_FIRST
  stage = whole;
#endif
#ifdef NO_EXTEND
  is_extended = true;
#else
  atomic { !is_busy && IS_HELD -> SENT.term = NEXT_TERM; send() }
  atomic { receive(is_extended) }
#endif
  atomic {
    if
    :: is_extended && IS_HELD -> stage = whole; enter(to_timeout[at])
    :: !is_extended && IS_HIDDEN -> is_lost = true; has_given_up = true
    :: true /* the inner lock throws, or the lease was only extended in order to lock another key */
    fi;
    is_extended = false;
    to_timeout[at] = (at == 0 -> to_timeout[at] : 0)
  }
done:
}

/* A fail-closed waiter. */
proctype strict_waiter() {
  bool is_confirmed;
  to_timeout[0] = TIMEOUT;
#ifndef NO_CONFIRM
  do
  :: atomic { !is_confirmed -> to_timeout[0] = TIMEOUT; SENT.term = TIMEOUT; send() }
     atomic { receive(is_confirmed) }
  :: is_confirmed -> break
  od;
#endif
  atomic { IS_HELD -> stage = whole; enter(to_timeout[0]) }
}

/* The competing client may have watched the entry since the last write. A delayed `!` is a later step. */
proctype rival() {
  d_step { !is_there || IS_EXPIRED -> erase(); rival_state = holds }
  rival_state = has_released
}

proctype connection(byte at) {
  do
  :: d_step {
       is_there && (writes[at].kind == word || writes[at].kind == rewrite) ->
       carry_out(writes[at]);
       if
       :: at < LATE -> forget(writes[at])
       :: else
       fi
     }
#ifdef RESUME_BY_ADD
  :: d_step {
       at == LATE && SENT.kind == rewrite && !is_there && rival_state != holds ->
       is_there = true;
       carry_out(SENT)
     }
#endif
  od
}

proctype clock() {
  do
  :: d_step {
       age = MIN(age + 1, TIMEOUT + SLACK);
       entry.silent = MIN(entry.silent + 1, entry.term);
       for (i : 0 .. LATE) { COUNT_DOWN(writes[i].to_end) }
       COUNT_DOWN(entry.to_end);
       COUNT_DOWN(left);
       COUNT_DOWN(promised);
       COUNT_DOWN(to_timeout[0]);
       COUNT_DOWN(to_timeout[1]);
       COUNT_DOWN(to_expiry);
       if
       :: is_there && to_expiry == 0 -> erase()
       :: else
       fi
     }
  od
}

/* The competing client can remove a writer that has written nothing for the duration of its lease. */
#define PASSES_DEAD (!is_there || entry.silent < entry.term || IS_EXPIRED)
/* It can remove a hung writer at the END of its `timeout`, unless an inner lock has extended the lease. */
#define PASSES_HANGING (!is_there || levels > 0 || age < TIMEOUT + SLACK || IS_EXPIRED)
/* Before its `timeout`, a provisional lease is lost only to the competing client or by a failed extension. */
#define OUTLASTS_STALL (!IS_HIDDEN || TO_LIMIT == 0 || IS_HELD || rival_state != waits || has_given_up)
/* An exposed lease is not reported as held while the competing client holds the key. */
#define IS_ALONE_IF_SEEN (!is_seen || !IS_HELD || rival_state != holds)
/* A fail-closed lock is the only holder for its `timeout`. */
#define IS_ALONE_FOR_TIMEOUT (promised == 0 || rival_state != holds)
/* If the competing client has held the key, a release that begins now does not report success. */
#define REPORTS_LOSS (rival_state == waits || !IS_HELD || RELEASE_READS && !is_there)

proctype observer() {
  do
  :: d_step {
#ifndef CROWDED
       assert(PASSES_DEAD);
#endif
       assert(PASSES_HANGING);
       assert(OUTLASTS_STALL);
       assert(IS_ALONE_IF_SEEN);
       assert(IS_ALONE_FOR_TIMEOUT);
#ifndef RESUME_BY_ADD /* That variant must reach the token, and would fail here first. */
       assert(REPORTS_LOSS)
#endif
     }
  od
}

init {
  byte at;
  atomic {
#ifdef STRICT
    stage = provisional;
    levels = 1;
    left = GRACE;
    set_entry(TIMEOUT, 0);
    entry.confirmed = false;
    run strict_waiter();
#else
#ifdef VISIBLE
    stage = growing;
    is_seen = true;
#else
    stage = hidden_growing;
#endif
    set_entry(FIRST, FIRST + SLACK);
    if
    :: true
    :: entry.confirmed = false; left = GRACE /* the writer takes a short lease */
    fi;
    run background();
    run level(0);
    run level(1);
#endif
    to_expiry = FIRST_EXPIRY + SLACK;
    for (at : 0 .. LATE) { run connection(at) }
    run rival();
    run clock();
    run observer()
  }
}
