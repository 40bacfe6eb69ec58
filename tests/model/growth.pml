/* The rules of growing leases (src/PROTOCOL.md), checked exhaustively by spin (run.sh).
 *
 * A soft writer has a hidden first lease, from its own request or from the datagram of a grant. The
 * background renews that lease any number of times, and two strict levels may enter it side by side.
 * A write may be refused, or stay unanswered and arrive later or never. A rival removes the expired
 * entry, holds the key, and releases it. Time passes in ticks between any two steps, so each thread
 * may stall or die anywhere. With VISIBLE, the program has set `first_lease`. With STRICT, the holder
 * is a strict waiter that is notified of its grant. The properties are listed above `observer`.
 *
 * COUNT is left to watch.pml: here each write voids a `!` that is on its way, and the holder knows
 * from an answer whether its write was stored. The record of a granted waiter is assumed to live as
 * long as that of a new holder. With CROWDED, any renewal may be a `=`, as after two refused rewrites.
 * A dead writer may then stay until its END, but all other properties hold.
 *
 * Each of these names breaks the protocol in one way when defined, and spin finds the error:
 *   GROW_BY_WORD   a lease that grows by `=`, which does not raise LEASE_MS
 *   NO_LIMIT       a lease that grows beyond its `timeout`
 *   NO_RESUME      a hidden lease that is lost when it lapses
 *   SHORT_ITEM     a record that lives only for the term of a hidden lease
 *   RESUME_BY_ADD  a renewal that writes a missing entry again
 *   RESUME_SEEN    a visible lease that outlasts a lapse; needs VISIBLE, because a revealed lease
 *                  does not lapse before the limit
 *   BLIND_RELEASE  a release during a lapse that does not read its answer
 *   NO_EXTEND      a strict level that enters without an extension
 *   REVEAL_FIRST   a lease that is revealed before its extension is answered
 *   KEEP_GROWING   a lease that still grows when that extension is sent
 *   NO_CONFIRM     a strict waiter that works before it confirms; needs STRICT
 *
 * With REACH, spin must find a run that resumes a lapsed lease, and later reveals and enters it.
 */

#ifndef TIMEOUT
#define TIMEOUT 4
#endif
#ifndef LATE
#define LATE 1 /* how many unanswered writes may be on their way at once */
#endif

#define FIRST 1 /* the first lease */
#define GRACE 1
#define SLACK 1 /* by how much END and EXPIRY are later than the end of a lease */

#define MAX(a, b) ((a) > (b) -> (a) : (b))
#define MIN(a, b) ((a) < (b) -> (a) : (b))
#define COUNT_DOWN(time) time = MAX(time, 1) - 1
#define SENT writes[LATE]

#define IS_HIDDEN (stage == hidden_growing || stage == widened)
#define IS_GROWING (stage == hidden_growing || stage == growing)
#define TO_LIMIT (TIMEOUT - MIN(age, TIMEOUT))
#define NEXT_TERM (IS_GROWING -> MIN(TIMEOUT, MAX(2 * age, FIRST)) : TIMEOUT)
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

/* Combinations of the flags in spec/renewal_policy.hpp: `widened` is hidden but no longer growing.
 * `provisional` is a whole lease that no answer has confirmed yet, which the code recognizes by
 * the time left. */
mtype = { hidden_growing, widened, growing, provisional, whole };
mtype = { word, rewrite, stored };
mtype = { waits, holds, has_released };

typedef Entry {
  byte lease;  /* LEASE_MS, in ticks */
  byte term;   /* the longest lease that was written, which a word does not show */
  byte to_end; /* ticks until END */
  byte silent; /* ticks since COUNT last rose, or since the grant */
  bool bounded;
  bool confirmed
}

typedef Write {
  mtype kind; /* 0 if it is refused */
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
byte left = FIRST; /* ticks until the lease lapses */
bool is_busy;      /* the mutex of the entry, which each request holds */
bool is_lost;
bool has_given_up; /* a strict level could not extend the hidden lease, and has ended it */

/* What the properties need to know */
mtype rival_state = waits;
byte levels;        /* how many strict acquires have begun */
byte to_timeout[2]; /* ticks until `timeout` is over, from the beginning of each */
byte promised;      /* ticks for which strict code counts on the lock */
bool is_seen;       /* code can ask whether the lease is held */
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

/* A word can't move EXPIRY, so it serves only if the record lives long enough. */
inline send() {
  is_busy = true;
  SENT.to_end = SENT.term + SLACK;
  if
  :: SENT.kind = rewrite
  :: MAY_APPEND(SENT.term) && SENT.to_end <= to_expiry -> SENT.kind = word
  fi
}

/* The answer to a stored write may be so late that the entry has been removed since. */
inline receive(is_renewed) {
  if
  :: SENT.kind == stored && IS_HELD ->
#ifdef REACH
     was_resumed = was_resumed || stage == hidden_growing && left == 0 && SENT.to_end > SLACK;
#endif
     left = MAX(SENT.to_end - SLACK, 0);
     is_renewed = true
  :: !is_there -> is_lost = true
  :: true /* the write is refused or lost, or its answer is lost */
  :: SENT.kind == word || SENT.kind == rewrite -> /* the write is still on its way */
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

inline widen() {
#ifdef KEEP_GROWING
  skip
#else
  stage = (stage == hidden_growing -> widened : (stage == growing -> provisional : stage))
#endif
}

/* The holder's fencing token is that of its acquire, so any token of the rival is higher. */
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

/* A level that finds the lease whole shares the `timeout` of the first strict level. */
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
    :: true /* the level throws, or has only widened the lease before it locks another key */
    fi;
    is_extended = false;
    to_timeout[at] = (at == 0 -> to_timeout[at] : 0)
  }
done:
}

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

/* The rival may have watched since the last write. A late `!` is a later step. */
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

/* The rival can pass a writer that has been silent for its term. */
#define PASSES_DEAD (!is_there || entry.silent < entry.term || IS_EXPIRED)
/* The rival can pass a writer at the END of its `timeout`, unless a strict level has extended that. */
#define PASSES_HANGING (!is_there || levels > 0 || age < TIMEOUT + SLACK || IS_EXPIRED)
/* Before the limit, a hidden lease is lost only to the rival, or by an extension that fails. */
#define OUTLASTS_STALL (!IS_HIDDEN || TO_LIMIT == 0 || IS_HELD || rival_state != waits || has_given_up)
/* Code that can see the lease does not find it held while the rival holds the key. */
#define IS_ALONE_IF_SEEN (!is_seen || !IS_HELD || rival_state != holds)
/* Strict code is the only holder for its `timeout`. */
#define IS_ALONE_FOR_TIMEOUT (promised == 0 || rival_state != holds)
/* If the rival has had the key, a release that begins now does not report success. */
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
    :: entry.confirmed = false; left = GRACE /* the writer begins on a datagram */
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
