/* The rules of watched leases (src/PROTOCOL.md), checked exhaustively by spin (run.sh).
 *
 * A holder renews, lengthens and reserves its entry, by words and by rewrites. A write may be
 * refused, or stay unanswered and arrive at any later time. Other clients rewrite the record.
 * The server may be flushed once, and the holder then returns. Time passes in ticks between any two steps.
 *
 * A waiter watches the entry, and removes it by a `!` that may be late. An assertion checks that the
 * holder does not count on a lease or a reservation from then on. END is as coarse as it can be: all
 * leases end in the same second, so it proves nothing. Grants and removals at END are left to log.pml.
 *
 * Each of these names breaks the protocol in one way when defined, and spin finds the error:
 *   ANY_ENTRY      a waiter that also removes an entry which is not bounded
 *   LAST_WORD      a word with the zero that makes an entry bounded again
 *   NO_READ_BACK   a holder that checks only COUNT and END of the entry that it reads back
 *   TRUST_ZERO     the same, but only after a write with the zero
 *   WRITE_ONCE     a holder that writes a longer lease only once after an unanswered write
 *   NO_FIRST_READ  a holder that does not read first after an unanswered write
 *   READ_ONCE      a holder that forgets an unanswered write when a later one is answered
 *   SAME_COUNT     a return that raises COUNT only by 1
 */

#ifndef WRITES
#define WRITES 3
#endif
#ifndef FLUSHES
#define FLUSHES 1
#endif
#ifndef LATE
#define LATE 1 /* how many writes may stay unanswered */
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

/* A late write may have lost its zero after the waiter has sent its `!`. */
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

mtype = { word, rewrite };

typedef Entry {
  byte count;
  byte lease; /* LEASE_MS, in ticks */
  bool bounded;
  bool reserved
}

typedef Write {
  mtype kind;  /* 0 if it can no longer change the entry */
  Entry wanted /* `bounded` is the zero of its END */
}

/* The server and the network */
Entry entry;
bool is_there = true;
byte flushes;
Write writes[LATE + 1];

/* The holder */
Entry known;            /* as it was last read */
bool has_cas_id = true; /* the record has not changed since then */
byte left = SHORT;      /* ticks for which the holder counts on the lock */
byte length;            /* of the lease that it asks for */
byte next_left;         /* what is left of that lease */
byte unanswered;        /* writes, since the acquire */
bool has_timed_out;     /* its last write was not answered */
bool was_unbounded;     /* the answer to its last write had a higher COUNT, and was not bounded */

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

/* A write that was not carried out by now has been refused. */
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
  :: d_step { /* the return */
       !is_there && !has_removed && left > 0 ->
       is_there = true;
       was_unbounded = false;
       assign(entry, known.count + 1 + SKIPPED, known.lease,
              known.bounded, known.reserved);
       read()
     }
  od
}

/* A slow answer only lets the waiter count from a later time, so its reads take none. */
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
