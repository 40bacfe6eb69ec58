/* Watched leases (src/PROTOCOL.md), checked exhaustively by Spin (run.sh).
 *
 * A holder renews, lengthens and reserves its entry, by ops and by rewrites. A write may be rejected, or stay
 * unacknowledged and arrive at any later time. Other clients rewrite the record. The server may be flushed once,
 * after which the holder reclaims its lock. Time passes in ticks between any two steps.
 *
 * A waiter watches the entry, and removes it with a `!` that may be delayed. An assertion checks that the holder
 * relies on no lease or reservation from then on. END proves nothing here, because all leases end in the same
 * second. Grants and removals at END are left to log.pml.
 *
 * Each variant omits a rule of the specification, and Spin finds the error:
 *   ANY_ENTRY      W1  The waiter also removes an entry that is not bounded.
 *   LAST_WORD      W2  An op with the leading zero makes an entry bounded again.
 *   NO_READ_BACK   W2  The holder checks only COUNT and END of the entry that it reads back.
 *   TRUST_ZERO     W2  The holder does the same, but only after a write with the leading zero.
 *   WRITE_ONCE     W3  After an unacknowledged write, one response suffices for a write without the leading zero.
 *   NO_FIRST_READ  W3  After an unacknowledged write, the holder does not read before it renews.
 *   READ_ONCE      W3  The holder forgets an unacknowledged write once a later write gets a response.
 *   SAME_COUNT     W4  A reclaim raises COUNT only by 1.
 */

#ifndef WRITES
#define WRITES 3
#endif
#ifndef FLUSHES
#define FLUSHES 1
#endif
#ifndef LATE
#define LATE 1 /* how many writes may stay unacknowledged */
#endif

#define SHORT 1
#define LONG 2
#define NO_COUNT 255

#define MAX(a, b) ((a) > (b) -> (a) : (b))
#define COUNT_DOWN(time) time = MAX(time, 1) - 1
#define SENT writes[unanswered]

#ifdef ANY_ENTRY
#define IS_WATCHED true
#else
#define IS_WATCHED entry.bounded
#endif

#ifdef LAST_WORD
#define STAYS_BOUNDED true
#else
#define STAYS_BOUNDED entry.bounded
#endif

/* A delayed write may have removed the leading zero after the waiter has sent its `!`. */
#ifdef WRITE_ONCE
#define IS_UNWATCHED (!entry.bounded)
#else
#define IS_UNWATCHED (!entry.bounded && (unanswered == 0 || was_unbounded))
#endif

#if defined(NO_READ_BACK)
#define SHOWS_LENGTH true
#elif defined(TRUST_ZERO)
#define SHOWS_LENGTH (SENT.wanted.bounded || IS_UNWATCHED)
#else
#define SHOWS_LENGTH (entry.lease >= length || IS_UNWATCHED)
#endif

#if defined(NO_FIRST_READ)
#define READS_FIRST false
#elif defined(READ_ONCE)
#define READS_FIRST has_timed_out
#else
#define READS_FIRST (unanswered > 0)
#endif

#if defined(SAME_COUNT)
#define SKIPPED 0
#else
#define SKIPPED unanswered
#endif

mtype = { word, rewrite }; /* word: an appended op */

typedef Entry {
  byte count;
  byte lease; /* LEASE_MS, in ticks */
  bool bounded;
  bool reserved
}

typedef Write {
  mtype kind;  /* 0 if it can no longer change the entry */
  Entry wanted /* `bounded` is the leading zero of its END */
}

/* The server and the network */
Entry entry;
bool is_there = true;
byte flushes;
Write writes[LATE + 1];

/* The holder */
Entry known;            /* as it was last read */
bool has_cas_id = true; /* the record has not changed since then */
byte left = SHORT;      /* ticks for which the holder relies on the lock */
byte length;            /* of the lease that it asks for */
byte next_left;         /* what is left of that lease */
byte unanswered;        /* the number of unacknowledged writes since the acquire */
bool has_timed_out;     /* its last write got no response */
bool was_unbounded;     /* the last response showed a higher COUNT and an entry that was not bounded */

/* The waiter */
byte seen = NO_COUNT;
byte watched;            /* ticks since it first saw that COUNT */
byte removal = NO_COUNT; /* the COUNT in its `!` */
bool has_removed;

hidden byte i;

inline assign(to, its_count, its_lease, is_bounded, is_reserved) {
  to.count = its_count;
  to.lease = its_lease;
  to.bounded = is_bounded;
  to.reserved = is_reserved
}

inline forget(write) {
  write.kind = 0;
  assign(write.wanted, 0, 0, false, false)
}

inline change_cas_id() {
  has_cas_id = false;
  for (i : 0 .. LATE) {
    writes[i].kind = (writes[i].kind == rewrite -> 0 : writes[i].kind)
  }
}

inline erase() {
  change_cas_id();
  is_there = false;
  assign(entry, 0, 0, false, false)
}

inline carry_out(how, it) {
  if
  :: is_there && how == rewrite ->
     assign(entry, it.count, it.lease, it.bounded, it.reserved)
  :: is_there && how == word && (!it.reserved || it.count == entry.count + 1) ->
     entry.count++;
     entry.bounded = STAYS_BOUNDED && it.bounded;
     entry.reserved = it.reserved
  :: else
  fi;
  change_cas_id();
  how = 0
}

inline read() {
  assign(known, entry.count, entry.lease, entry.bounded, entry.reserved);
  has_cas_id = true
}

inline send() {
  assign(SENT.wanted, known.count + 1, known.lease, false, false);
  if
  :: length >= left /* an extension never shortens a lease */
  :: SENT.wanted.reserved = true; left = 0
  fi;
  if
  :: SENT.kind = word
  :: SENT.kind = (has_cas_id -> rewrite : 0);
     SENT.wanted.lease = (SENT.wanted.reserved -> known.lease : MAX(known.lease, length))
  fi;
  SENT.wanted.bounded = length <= SENT.wanted.lease
}

/* A write that has not been executed by now was rejected. */
inline read_back() {
  if
  :: is_there ->
     read();
     if
     :: entry.count >= SENT.wanted.count && entry.reserved == SENT.wanted.reserved && SHOWS_LENGTH ->
        left = MAX(left, next_left)
     :: else
     fi
  :: else
  fi;
  was_unbounded = entry.count >= SENT.wanted.count && !entry.bounded;
  forget(SENT)
}

active proctype holder() {
  byte sent;
  d_step { assign(entry, 0, SHORT, true, false); read() }
end:
  do
  :: atomic {
       sent < WRITES && !has_removed && (is_there || !READS_FIRST) ->
       sent++;
       select(length : SHORT .. LONG);
       next_left = length;
       if
       :: READS_FIRST -> read()
       :: else
       fi;
       send()
     }
     atomic {
       if
       :: read_back(); has_timed_out = false
       :: unanswered < LATE -> unanswered++; has_timed_out = true; was_unbounded = false
       fi;
       length = 0;
       next_left = 0
     }
  :: d_step { /* the reclaim */
       !is_there && !has_removed && left > 0 ->
       is_there = true;
       was_unbounded = false;
       assign(entry, known.count + 1 + SKIPPED, known.lease,
              known.bounded, known.reserved);
       read()
     }
  od
}

/* The waiter's reads take no time, because a slow response would only make it count from a later moment. */
active proctype waiter() provided (known.lease > 0) {
end:
  do
  :: d_step { is_there && seen == NO_COUNT -> seen = entry.count }
  :: d_step {
       is_there && seen == entry.count && IS_WATCHED && watched >= entry.lease -> removal = seen
     }
  :: d_step { is_there && removal == entry.count -> erase(); has_removed = true }
  :: has_removed -> assert(left == 0)
  od
}

active [LATE + 1] proctype connection() {
  byte at = _pid - 2;
end:
  do
  :: d_step { writes[at].kind != 0 -> carry_out(writes[at].kind, writes[at].wanted) }
  od
}

active proctype world() provided (known.lease > 0) {
  do
  :: d_step {
       COUNT_DOWN(left);
       COUNT_DOWN(next_left);
       watched = (seen != NO_COUNT && watched < LONG -> watched + 1 : watched)
     }
  :: d_step { change_cas_id(); skip } /* another client appends or rewrites */
  :: d_step { entry.count > 0 -> change_cas_id(); entry.bounded = false } /* stands for the writes of an acquire */
  :: d_step { flushes < FLUSHES -> flushes++; erase() }
  od
}
