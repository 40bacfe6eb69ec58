/* The record as a log of ops, for one key on one server (src/PROTOCOL.md), checked exhaustively by Spin (run.sh).
 *
 * CLIENTS clients make ATTEMPTS attempts each. Client c asks for the mode Mc, which is X (exclusive), S (shared) or
 * L (one of two slots). Time passes in ticks between any two steps, so slow responses and suspended processes need
 * no step of their own. Up to FAULTS times, a request or its response is lost, a client crashes, the server restarts
 * (with RESTARTS), or a request is delayed and arrives at any later time, even after later requests of its client.
 * A datagram that notifies a waiter of its grant may always be lost, delayed or duplicated, or belong to an earlier
 * wait. With UNTOLD, no datagram arrives.
 *
 * The model stores the result of the replay, so an append applies its op at once. That is equivalent, because the
 * replay is a left fold. A rewrite replays each entry as a `+` or `*` op, so a rewrite that loses state is detected.
 *
 * Assertions check that the leases of conflicting holders never overlap, and that tokens increase among them. With
 * LIVE, all clients that keep trying eventually get the lock, although all datagrams are lost and clients crash.
 *
 * Options:
 *   GHOSTS_GO     A waiter has an END too, which it refreshes with `=`, and is removed with `!` after that END. It
 *                 may refresh at any time, which covers every confirmation that a release hint can trigger.
 *   LATE_REFRESH  This extends GHOSTS_GO. A waiter's `=` may be unacknowledged and arrive at any later time,
 *                 regardless of FAULTS, and an unconfirmed holder is also removed at its END. The search asserts
 *                 that no entry is removed within its lease, which takes one acquisition fewer to violate than
 *                 mutual exclusion.
 *   ONE_WAITER    Client 0 starts at the head of the queue and only leaves, which keeps a search small.
 *   SILENT        A rewrite drops a waiter that is presumed dead, whether or not it is.
 *
 * Each variant omits a rule of the specification, and Spin finds the error:
 *   PASS            R6  A reader overtakes a waiting writer.
 *   MINUS_FOR_BANG  Q2  An expired holder is removed with `-` instead of `!`, regardless of its COUNT.
 *   FROM_MESSAGE    H1  A short lease is measured from the datagram.
 *   FROM_POLL       H1  A short lease is measured from before the poll that showed the grant.
 *   BEYOND_END      H2  A short lease outlasts the END of the wait (with LATE_REFRESH).
 *   BELIEVE_END     H2  An unconfirmed holder is removed at its END, which limits no short lease without GHOSTS_GO.
 *   UNACKED_POLL    H2  A polling waiter takes a short lease after an unacknowledged `=` (with LATE_REFRESH).
 *   UNACKED_NOTICE  H2  A waiter that receives a datagram does the same (with LATE_REFRESH).
 *   EARLY_CONFIRM   Q1  A waiter mistakes a `=` that overtook the release for a confirmation (with GHOSTS_GO).
 *   ANY_END         L3  A waiter relies on its `=` without reading END back (with LATE_REFRESH).
 *   BEYOND_EXPIRY   L3  A lease outlasts the EXPIRY that was last read.
 *   END_BACK        L4  `=` can move the END of a confirmed entry backward.
 *   FORGET_COUNT    R4  A rewrite resets COUNT to 0.
 *   ALL_PLUS        R4  A rewrite stores all entries with `+`.
 *   ALL_ASK         R4  A rewrite stores all entries with `?`.
 *   ENTRY_TOKEN     T1  The token comes from the first read that shows the entry, even as a waiter.
 *   ANY_TOKEN       H3  A waiter accepts a datagram for any acquisition id.
 *   GIVEN_UP        H3  A client accepts a datagram after it has stopped waiting.
 *   SAME_ID         R3  A waiter whose first read does not show its entry joins again with the same id.
 *   OTHER_LINE      H5  A CAS id is used on a connection that is newer than the entry (with RESTARTS).
 *   NO_LOOK         Q5  A waiter relies on datagrams and never polls (with LIVE).
 *   SEEN_FROM_SENT  Q2  A remover counts the confirmation grace from its request instead of the response.
 *   BY_WORD         Q3  A waiter that is presumed dead is removed with a `!` op instead of `cas` (with SILENT).
 *
 * With SAME_COUNT, a renewal by `cas` does not raise COUNT. That is harmless here, because a confirmed holder is
 * removed only at its END, so run.sh has no search for it.
 */
#define X 1
#define S 2
#define L 3
#ifndef CLIENTS
#define CLIENTS 2
#endif
#ifndef ATTEMPTS
#define ATTEMPTS 1
#endif
#ifndef FAULTS
#define FAULTS 1
#endif
#ifndef RENEWALS
#define RENEWALS 1
#endif
#ifndef REWRITES
#define REWRITES 1
#endif
#ifndef M0
#define M0 X
#endif
#ifndef M1
#define M1 X
#endif
#ifndef M2
#define M2 X
#endif
#ifndef M3
#define M3 X
#endif
#ifndef LEASE
#define LEASE 2
#endif
#ifndef GRACE
#define GRACE 1
#endif
#ifdef LATE_REFRESH
#if ATTEMPTS > 1
#error "LATE_REFRESH assumes that each client has only one entry"
#endif
#define GHOSTS_GO
#define BELIEVE_END /* This is safe because a short lease expires no later than END. */
#endif
#ifdef DEATHS_ONLY
#define LOSSES false
#else
#define LOSSES true
#endif
#define DEAD 255
#ifdef LIVE
#define UNCHANGED whose[0] == me /* LIVE has no CAS ids */
#else
#define UNCHANGED true
#endif
#define OFF LEASE /* the value of `elapsed` while no request is in flight */
#define AHEAD (LEASE + GRACE + 1) /* how far a waiter postpones EXPIRY */
#define MOST (CLIENTS * ATTEMPTS) /* the number of entries, and of acquisition ids, which start at 1 */
#define WHO(a) (((a) - 1) / ATTEMPTS)
#define MODE(c) ((c) == 0 -> M0 : ((c) == 1 -> M1 : ((c) == 2 -> M2 : M3)))
#define LEFT(span, used) ((used) >= (span) -> 0 : (span) - (used))
#define LESSER(a, b) ((a) < (b) -> (a) : (b))

/* The record: entries in order, EXPIRY in ticks from now, CAS id. */
bool item;
byte expiry, cas, last_cas;
byte entries;
byte whose[MOST];    /* the acquisition id */
bit sure[MOST];   /* the entry is confirmed, so its END belongs to a lease */
byte count[MOST]; /* COUNT */
byte ends[MOST];  /* END, in ticks from now */

/* One unacknowledged op (`word`) that is still in flight. ASK is `?`, RENEW is `=`, and LEAVE is `-`. */
#define NONE 0
#define ASK 1
#define RENEW 2
#define LEAVE 3
byte late_word, late_of, late_ends;

/* The id and CAS id in the last datagram to each client. It is kept, because it may be duplicated. */
byte told[CLIENTS], told_cas[CLIENTS];
byte wants[CLIENTS]; /* the current acquisition id; a datagram for another id is dropped */

/* The clients' timers, in ticks */
byte lease[CLIENTS];   /* left of a holder's lease, or 0 */
byte elapsed[CLIENTS]; /* since the last request was sent */
byte waited[CLIENTS];  /* since the last poll was sent that showed it waiting */
byte known[CLIENTS];   /* until the EXPIRY that it last read */
#ifdef GHOSTS_GO
byte own[CLIENTS];     /* until its own END, as last read */
#endif
#ifdef LATE_REFRESH
bool unacked[CLIENTS]; /* whether a write of this wait may still be in flight */
#define UNACKED unacked[i]
#else
#define UNACKED false
#endif
#ifdef LIVE
bool moved[CLIENTS], got[CLIENTS];
#define MOVED(c) moved[c] = true
#define BEFORE false
#if CLIENTS > 2
#define THIRD_MOVED moved[2]
#else
#define THIRD_MOVED true
#endif
#else
#define MOVED(c) skip
#endif
byte watched[CLIENTS]; /* since it first saw `suspect` as an unconfirmed holder */
byte suspect[CLIENTS], suspect_count[CLIENTS];

/* What the assertions check. */
byte faults, rewrites, running = CLIENTS;
byte top_alone, top_shared; /* the highest tokens of exclusive and of shared holders */
#ifdef RESTARTS
byte life;  /* the incarnation */
byte guard; /* ticks after a restart in which no lock is granted */
#define OPEN (guard == 0)
#else
#define OPEN true
#endif

/* ---- The replay */

#define FIRST MODE(WHO(whose[0]))
#define GOES(k) ((k) == 0 || (FIRST != X && MODE(WHO(whose[k])) == FIRST && (FIRST == S || (k) < 2)))

/* Sets a bit in `in_front` for the position of each holder. */
inline fold() {
  in_front = 0; k = 0;
  do
  :: k < entries && GOES(k) -> in_front = in_front | (1 << k); k++
#ifdef PASS
  :: k < entries && !GOES(k) -> k++
  :: k >= entries -> break
#else
  :: else -> break
#endif
  od;
  k = 0
}

inline find(who) {
  at = 0;
  do
  :: at < entries && whose[at] != who -> at++
  :: else -> break
  od
}

inline remove_at() {
  do
  :: at + 1 < entries ->
     whose[at] = whose[at + 1]; sure[at] = sure[at + 1]; count[at] = count[at + 1]; ends[at] = ends[at + 1];
     at++
  :: else -> break
  od;
  entries--;
  whose[entries] = 0; sure[entries] = 0; count[entries] = 0; ends[entries] = 0;
  at = 0
}

inline drop() {
  item = false; cas = 0; expiry = 0;
  for (k : 0 .. MOST - 1) { whose[k] = 0; sure[k] = 0; count[k] = 0; ends[k] = 0 }
  entries = 0; k = 0
}

#ifdef LIVE
inline stored() { skip } /* fencing tokens are not checked */
#else
inline stored() { last_cas++; cas = last_cas }
#endif

/* `append ?` and `add`, of which one takes effect. */
inline come(who, end) {
  if
#ifdef LATE_REFRESH /* The record outlives the first lease, so the search needs no rewrites. */
  :: !item -> item = true; expiry = end + AHEAD - LEASE
#else
  :: !item -> item = true; expiry = end
#endif
  :: else -> skip
  fi;
  if
  :: expiry > 0 ->
     find(who);
     if
     :: at == entries ->
        whose[entries] = who; count[entries] = 0; ends[entries] = end; entries++;
        fold();
        sure[entries - 1] = (in_front == (1 << entries) - 1)
     :: else -> skip /* `?` has no effect if the id has an entry */
     fi;
     stored()
  :: else -> drop() /* the EXPIRY of the `add` has already passed */
  fi;
  at = 0; in_front = 0
}

/* `append =` */
inline renew(who, end) {
  if
  :: item ->
     find(who);
     if
     :: at < entries ->
#ifdef END_BACK
        ends[at] = end;
#else
        ends[at] = (end > ends[at] || !sure[at] -> end : ends[at]);
#endif
        count[at] = count[at] + 1;
#ifdef GHOSTS_GO
        n = at; /* a waiter stays unconfirmed, and only its END changes */
        fold();
        at = n; n = 0;
        sure[at] = sure[at] || ((in_front >> at) & 1);
        in_front = 0
#else
        sure[at] = 1
#endif
     :: else -> skip
     fi;
     stored()
  :: else -> skip
  fi;
  at = 0
}

/* `append -` */
inline leave(who) {
  if
  :: item ->
     find(who);
     if
     :: at < entries -> remove_at()
     :: else -> skip
     fi;
     stored()
  :: else -> skip
  fi;
  at = 0
}

/* `append !` */
inline take_out(who, its_count) {
  if
  :: item ->
     find(who);
     if
#ifdef MINUS_FOR_BANG
     :: at < entries -> remove_at()
#else
     :: at < entries && count[at] == its_count ->
#ifdef LATE_REFRESH
        assert(lease[WHO(who)] == 0); /* REMOVED WITHIN ITS LEASE */
#endif
        remove_at()
#endif
     :: else -> skip
     fi;
     stored()
  :: else -> skip
  fi;
  at = 0
}

/* ---- What a client reads, and what it concludes. Both happen in the step in which the server executes the read.
 * A delayed response would change nothing, because all times are measured from before the request. */

/* Reads the record with `gets`. `mine` is 0 if the client has no entry, 1 if it is a waiter and 2 if it is a
 * holder. `victim` is an expired entry to remove. */
inline look() {
  mine = 0; mine_sure = 0; victim = 0; victim_count = 0; alone = false; fresh = 0; fresh_count = 0;
  seen_cas = cas;
  known[i] = expiry;
  if
  :: item ->
     fold();
     find(me);
     if
     :: at < entries ->
        mine = ((in_front >> at) & 1) + 1;
        mine_sure = sure[at];
#ifdef GHOSTS_GO
        own[i] = ends[at];
        at = 0;
        do
        :: at < entries && whose[at] != me && victim == 0 ->
           if
           :: !((in_front >> at) & 1) && ends[at] == 0 -> victim = whose[at]; victim_count = count[at]
           :: else -> skip
           fi;
           at++
        :: else -> break
        od;
#endif
        alone = (entries == 1)
     :: else -> skip
     fi;
     at = 0;
     do
     :: at < entries && ((in_front >> at) & 1) ->
        if
        :: whose[at] == me -> skip
        :: whose[at] != me && victim == 0 && sure[at] && ends[at] == 0 ->
           victim = whose[at]; victim_count = count[at]
#ifdef BELIEVE_END
        :: whose[at] != me && victim == 0 && !sure[at] && ends[at] == 0 ->
           victim = whose[at]; victim_count = count[at]
#endif
        :: whose[at] != me && victim == 0 && !sure[at] && watched[i] >= GRACE &&
             suspect[i] == whose[at] && suspect_count[i] == count[at] ->
           victim = whose[at]; victim_count = count[at]
        :: else ->
           if
           :: whose[at] != me && !sure[at] && fresh == 0 -> fresh = whose[at]; fresh_count = count[at]
           :: else -> skip
           fi
        fi;
        at++
     :: else -> break
     od;
     at = 0; in_front = 0
  :: else -> skip
  fi
}

/* The client is still a waiter, so a short lease would count from before this poll. It starts to time the first
 * unconfirmed holder. */
inline waits() {
  waited[i] = (elapsed[i] < GRACE -> elapsed[i] : GRACE);
  if
  :: fresh != 0 && (fresh != suspect[i] || fresh_count != suspect_count[i]) ->
     suspect[i] = fresh; suspect_count[i] = fresh_count;
#ifdef SEEN_FROM_SENT
     watched[i] = waited[i]
#else
     watched[i] = 0
#endif
  :: else -> skip
  fi;
  seen_cas = 0; alone = false; mine = 1; mine_sure = 0; fresh = 0; fresh_count = 0;
  elapsed[i] = OFF
}

inline forget() {
  waited[i] = GRACE; watched[i] = GRACE; suspect[i] = 0; suspect_count[i] = 0;
#ifdef GHOSTS_GO
  own[i] = 0;
#endif
#ifdef LATE_REFRESH
  unacked[i] = false;
#endif
  known[i] = 0; elapsed[i] = OFF; fresh = 0; fresh_count = 0; victim = 0; victim_count = 0;
  mine = 0; mine_sure = 0; token = 0
}

#ifdef BEYOND_EXPIRY
#define BOUND(n) (n)
#else
#define BOUND(n) LESSER(n, known[i])
#endif

inline check_alone() {
#ifndef LIVE /* LIVE reuses acquisition ids */
  n = 0; others = 0;
  do
  :: n < CLIENTS ->
     if
     :: n != i && lease[n] > 0 ->
        others++;
        assert(MODE(i) == MODE(n) && MODE(i) != X); /* OVERLAP: holders that exclude each other */
        assert(MODE(i) != L || others < 2)          /* OVERLAP: three in two slots */
     :: else -> skip
     fi;
     n++
  :: else -> break
  od;
#endif
  n = 0; others = 0
}

/* Starts a lease of `span` ticks with this fencing token, unless no time is left. */
inline holds(span, its_token) {
  lease[i] = BOUND(span);
  n = 0;
#ifdef ENTRY_TOKEN
  token = entry_cas;
#else
  token = its_token;
#endif
  if
  :: lease[i] > 0 ->
     check_alone();
#ifndef LIVE
     if
     :: MODE(i) == X ->
        assert(token > top_alone && token > top_shared); /* TOKEN FELL */
        top_alone = token
     :: MODE(i) == S ->
        assert(token > top_alone); /* TOKEN FELL */
        top_shared = (token > top_shared -> token : top_shared)
     :: else -> skip
     fi;
#endif
     forget();
     mine = 5;
     wants[i] = 0
  :: else -> alone = false; seen_cas = 0; mine = 4 /* too late: confirms first */
  fi
}

/* How much of the confirmation grace is used up when a poll or a datagram shows the grant. After an unacknowledged
 * write, which may still move END backward, all of it is, so the waiter confirms. */
#define USED(ticks) (UNACKED -> GRACE : ticks)
#if defined(FROM_POLL)
#define USED_AT_POLL USED(elapsed[i])
#elif defined(UNACKED_POLL)
#define USED_AT_POLL waited[i]
#else
#define USED_AT_POLL USED(waited[i])
#endif
#if defined(FROM_MESSAGE)
#define USED_AT_MESSAGE USED(0)
#elif defined(UNACKED_NOTICE)
#define USED_AT_MESSAGE waited[i]
#else
#define USED_AT_MESSAGE USED(waited[i])
#endif

/* The read-back rule: if END is earlier than the one just written, a delayed `=` confirmed the entry. */
#if defined(LATE_REFRESH) && !defined(ANY_END)
#define READ_BACK(span) (own[i] >= (span) -> (span) : 0)
#else
#define READ_BACK(span) span
#endif

/* Starts a short lease. */
inline let_in(used, by) {
  n = LEFT(GRACE, used);
#if defined(GHOSTS_GO) && !defined(BEYOND_END)
  n = LESSER(n, own[i]);
#endif
  holds(n, by)
}

/* Sends a datagram to each unconfirmed holder. It may be read at any time or never, which models delayed,
 * duplicated and lost datagrams. */
inline tell() {
#if !defined(LIVE) && !defined(UNTOLD)
  fold();
  at = 0;
  do
  :: at < entries ->
     if
#if defined(ANY_TOKEN) || defined(GIVEN_UP)
     :: ((in_front >> at) & 1) && !sure[at] && WHO(whose[at]) != i ->
#else
     :: ((in_front >> at) & 1) && !sure[at] && WHO(whose[at]) != i && wants[WHO(whose[at])] == whose[at] ->
#endif
        told[WHO(whose[at])] = whose[at]; told_cas[WHO(whose[at])] = cas
     :: else -> skip
     fi;
     at++
  :: else -> break
  od;
  at = 0; in_front = 0
#else
  skip
#endif
}

active [CLIENTS] proctype client() {
  byte i = _pid;
  byte attempts, renewals, me, token;
  byte seen_cas, victim, victim_count, fresh, fresh_count;
  byte mine, at, k, n, others, in_front;
  bit mine_sure;
  bool alone;
#ifdef ENTRY_TOKEN
  byte entry_cas;
#endif
#ifdef RESTARTS
  byte seen_life;
#endif
  forget();

#ifdef ONE_WAITER
  if
  :: d_step { i == 0 -> attempts = 1; me = 1; come(me, LEASE) }; goto leaving
  :: i != 0 && last_cas > 0
  fi;
#endif
#ifdef STAYS
  if
  :: i == 0 -> /* a reader that arrives first and renews forever */
     d_step { me = 1; come(me, LEASE); wants[0] = 0; lease[0] = LEASE; expiry = AHEAD; got[0] = true; moved[0] = true };
     do
     :: d_step { !moved[0] -> lease[0] = LEASE; ends[0] = LEASE; expiry = AHEAD; moved[0] = true }
     od
  :: i != 0 && got[0] -> MOVED(i)
  fi;
#endif
again:
  MOVED(i);
#ifdef LIVE
  if
  :: attempts > 0 && !got[i] -> attempts-- /* with the same id */
  :: else -> skip
  fi;
#endif
  if
  :: attempts == ATTEMPTS -> goto finished
  :: d_step { attempts < ATTEMPTS && OPEN ->
       attempts++;
       renewals = 0;
       me = i * ATTEMPTS + attempts;
       wants[i] = me;
       forget();
#if !defined(ANY_TOKEN) && !defined(GIVEN_UP)
       told[i] = 0; told_cas[i] = 0;
#endif
       seen_cas = 0; alone = false;
#ifdef RESTARTS
       seen_life = life;
#endif
       elapsed[i] = 0
     }
  fi;
join:
  if
  :: d_step { come(me, LEFT(LEASE, elapsed[i])) }
  :: d_step { LOSSES && faults < FAULTS -> faults++ }; goto unanswered
  :: d_step { LOSSES && faults < FAULTS && late_word == NONE ->
       faults++; late_word = ASK; late_of = me; late_ends = LEFT(LEASE, elapsed[i]) };
     goto unanswered
  fi;
  if
  :: d_step {
       look();
#ifdef ENTRY_TOKEN
       entry_cas = cas;
#endif
       if
       :: mine == 1 -> waits()
       :: mine == 2 && mine_sure && OPEN -> holds(LEFT(LEASE, elapsed[i]), cas)
       :: mine == 2 && !mine_sure && OPEN -> let_in(elapsed[i], cas)
       :: else -> skip
       fi
     }
  :: d_step { LOSSES && faults < FAULTS -> faults++ }; goto unanswered
  fi;
#ifdef SAME_ID
  /* The read was delayed, and the entry has been granted the lock and removed. Its datagram can still arrive. */
  if
  :: d_step { mine == 0 && attempts < ATTEMPTS -> attempts++; elapsed[i] = 0 }; goto join
  :: mine != 0 || attempts == ATTEMPTS
  fi;
#endif

judge:
  MOVED(i);
#ifdef LIVE
  got[i] = got[i] || mine >= 2; /* it was granted the lock, even if too late to use it */
#endif
  if
  :: mine == 0 -> goto again /* gone: expired, or removed */
  :: mine == 1 -> goto wait
  :: mine == 2 -> goto leaving /* held back by the restart guard */
  :: mine == 4 -> goto confirm
  :: mine == 5 -> mine = 0; goto holding
  fi;

wait:
  if
#ifndef NO_LOOK
  :: victim == 0 -> /* polls */
     elapsed[i] = 0;
     d_step {
       look();
       if
       :: mine == 1 -> waits()
       :: mine == 2 && OPEN -> let_in(USED_AT_POLL, cas)
       :: else -> skip
       fi
     };
     goto judge
#endif
  :: victim != 0 -> /* removes the entry that its last poll showed as expired */
     d_step { take_out(victim, victim_count); victim = 0; victim_count = 0; suspect[i] = 0; suspect_count[i] = 0; watched[i] = GRACE };
     elapsed[i] = 0;
     d_step {
       look();
       tell();
       if
       :: mine == 1 -> waits()
       :: mine == 2 && OPEN -> let_in(USED_AT_POLL, cas)
       :: else -> skip
       fi
     };
     goto judge
#ifdef GHOSTS_GO
#ifdef LIVE
  :: d_step { own[i] < LEASE - 1 && victim == 0 -> elapsed[i] = 0 }; /* refreshes its wait */
#else
  :: d_step { renewals < RENEWALS && victim == 0 -> renewals++; elapsed[i] = 0 };
#endif
     d_step { renew(me, LEFT(LEASE, elapsed[i])) };
     d_step {
       look();
       if
       :: mine == 1 -> waits()
       :: mine == 2 && mine_sure && OPEN -> /* it was a confirmation */
          n = READ_BACK(LEFT(LEASE, elapsed[i]));
          holds(n, cas)
#ifdef EARLY_CONFIRM
       :: mine == 2 && !mine_sure && OPEN -> holds(LEFT(LEASE, elapsed[i]), cas)
#else
       :: mine == 2 && !mine_sure && OPEN -> let_in(USED(elapsed[i]), cas)
#endif
       :: else -> skip
       fi
     };
     goto judge
#endif
#ifdef LATE_REFRESH
  :: d_step { !unacked[i] && late_word == NONE && victim == 0 ->
       unacked[i] = true; late_word = RENEW; late_of = me; late_ends = LEASE };
     goto wait
#endif
#ifdef ANY_TOKEN
  :: d_step { told[i] != 0 ->
#else
  :: d_step { told[i] == me ->
#endif
       victim = 0; victim_count = 0;
       seen_cas = told_cas[i];
       alone = true; /* the datagram may say `alone`, so a deletion by `cas` may succeed */
       let_in(USED_AT_MESSAGE, told_cas[i]);
     };
     goto judge
#ifndef LIVE
  :: goto leaving /* gives up */
#endif
  :: d_step { faults < FAULTS -> faults++ }; goto dead
#ifdef LIVE
  :: d_step { item && expiry < LEASE + GRACE && victim == 0 ->
#else
  :: d_step { item && expiry < LEASE + GRACE && rewrites < REWRITES && victim == 0 -> /* a rewrite postpones EXPIRY */
       rewrites++;
#endif
       expiry = AHEAD; known[i] = AHEAD; stored() };
     goto wait
  fi;

confirm:
  elapsed[i] = 0;
  d_step { renew(me, LEFT(LEASE, elapsed[i])) };
  d_step {
    look();
    if
    :: mine == 2 && OPEN -> holds(LEFT(LEASE, elapsed[i]), cas)
    :: else -> skip
    fi
  };
  if
  :: mine == 4 -> goto leaving /* too late again */
  :: mine != 4 -> goto judge
  fi;

holding:
  MOVED(i);
#ifdef LIVE
#endif
  if
  :: skip
  :: d_step { renewals < RENEWALS && lease[i] > 0 -> renewals++; elapsed[i] = 0 };
     if
     :: d_step { /* the only entry renews by a rewrite, which also moves EXPIRY */
          alone && item && cas == seen_cas && entries == 1 && whose[0] == me ->
            ends[0] = LEFT(LEASE, elapsed[i]);
            expiry = (ends[0] > expiry -> ends[0] : expiry);
#ifndef SAME_COUNT
            count[0] = count[0] + 1;
#endif
            sure[0] = 1;
            stored() }
     :: d_step { renew(me, LEFT(LEASE, elapsed[i])) }
     :: d_step { LOSSES && faults < FAULTS && late_word == NONE -> /* an unacknowledged write */
          faults++; late_word = RENEW; late_of = me; late_ends = LEFT(LEASE, elapsed[i]); elapsed[i] = OFF };
        goto holding
     fi;
     if
     :: d_step { item && expiry < LEASE && rewrites < REWRITES -> rewrites++; expiry = AHEAD; stored() }
     :: skip
     fi;
     if
     :: d_step {
          look();
          lease[i] = (lease[i] > 0 && mine == 2 -> BOUND(LEFT(LEASE, elapsed[i])) : 0);
          forget()
        };
        goto holding
     :: d_step { faults < FAULTS -> faults++; alone = false; seen_cas = 0; elapsed[i] = OFF }; goto holding
     fi
  :: d_step { faults < FAULTS -> faults++; lease[i] = 0 }; goto dead
  fi;
  d_step { /* continues its work */
    if
    :: lease[i] > 0 -> check_alone()
    :: else -> skip
    fi
  }

leaving:
  MOVED(i);
  d_step { lease[i] = 0; wants[i] = 0; forget() };
  if
  :: alone -> /* deletes the record by `cas`, with the CAS id that it knows */
     d_step {
       alone = false;
#if defined(RESTARTS) && !defined(OTHER_LINE)
       if
       :: item && cas == seen_cas && life == seen_life && entries == 1 -> assert(whose[0] == me); drop(); mine = 3
#else
       if
       :: item && cas == seen_cas && entries == 1 && UNCHANGED -> assert(whose[0] == me); drop(); mine = 3
#endif
       :: else -> skip
       fi;
       seen_cas = 0
     };
     if
     :: mine == 3 -> goto gone
     :: mine != 3 -> goto leaving
     fi
  :: !alone ->
     if
     :: d_step { leave(me) }
     :: d_step { LOSSES && faults < FAULTS && late_word == NONE ->
          faults++; late_word = LEAVE; late_of = me; late_ends = 0 };
        goto gone
     fi;
     d_step { look(); tell(); known[i] = 0; mine = (item && entries == 0 -> 3 : 0) };
     if
     :: mine == 3 -> /* no entry is left */
        d_step {
          if
          :: item && cas == seen_cas -> drop()
          :: else -> skip
          fi
        }
     :: mine != 3 && victim != 0 -> /* its last read showed an expired entry */
        d_step { take_out(victim, victim_count); victim = 0; victim_count = 0 };
        d_step { tell() }
     :: mine != 3 && victim == 0 -> skip
     fi
  fi;

gone:
#ifdef GIVEN_UP
  if
  :: d_step { told[i] == me -> known[i] = LEASE; holds(GRACE, told_cas[i]) }; lease[i] = 0
  :: skip
  fi;
#endif
  goto again;

unanswered: /* after an unacknowledged write, it removes the entry in the background and takes a new id */
  if
  :: d_step { late_word == NONE -> late_word = LEAVE; late_of = me; late_ends = 0 }
  :: skip /* or never */
  fi;
  goto again;

dead:
finished:
  skip;
  d_step {
    forget(); lease[i] = 0;
#ifdef LIVE
    moved[i] = true;
#endif
    told[i] = 0; told_cas[i] = 0; running--;
    wants[i] = DEAD;
    seen_cas = 0; me = 0; alone = false; renewals = 0; attempts = 0
  }
}

/* The network, and a client that reads the record and rewrites it. The `cas` succeeds only if no write came in
 * between, so both are one step. */
active proctype others() {
  byte at, k, n, in_front;
  bit keep[MOST];
#ifdef SILENT
  byte silent, its_count;
#endif
end:
  do
  :: d_step { late_word != NONE ->
       if
       :: late_word == ASK -> come(late_of, late_ends)
       :: late_word == RENEW -> renew(late_of, late_ends)
       :: late_word == LEAVE -> leave(late_of)
       fi;
       late_word = NONE; late_of = 0; late_ends = 0 }
  :: d_step { item && entries > 0 && rewrites < REWRITES ->
       rewrites++;
       for (n : 0 .. MOST - 1) {
         if
         :: n < entries ->
#ifdef FORGET_COUNT
            count[n] = 0;
#endif
#ifdef ALL_PLUS
            sure[n] = 1;
#endif
#ifdef ALL_ASK
            keep[n] = 1; /* `?` confirms an entry that is a holder at once */
            at = entries; entries = n + 1; fold(); sure[n] = (in_front == (1 << entries) - 1);
            entries = at; at = 0;
#endif
            skip
         :: else -> skip
         fi
       };
       for (n : 0 .. MOST - 1) { keep[n] = 0 }
       n = 0; in_front = 0;
       stored() }
#ifdef SILENT
  :: d_step { item && entries > 0 && silent == 0 && rewrites < REWRITES ->
       rewrites++;
       fold();
       if
       :: !((in_front >> (entries - 1)) & 1) -> silent = whose[entries - 1]; its_count = count[entries - 1]
       :: else -> skip
       fi;
       in_front = 0;
#ifdef BY_WORD
     }
  :: d_step { silent != 0 ->
#endif
       take_out(silent, its_count);
       silent = 0; its_count = 0 }
#endif
  :: running == 0 -> break
#ifdef RESTARTS
  :: d_step { faults < FAULTS && life == 0 ->
       faults++; life++; drop(); last_cas = 0; guard = LEASE; top_alone = 0; top_shared = 0;
       late_word = NONE; late_of = 0; late_ends = 0 }
#endif
  od
}

/* All steady clocks run at the same rate. The record disappears as soon as its EXPIRY is reached. */
active proctype time() {
  byte c, k;
  do
#ifdef LIVE
  :: running > 0 && ((moved[0] && moved[1] && THIRD_MOVED) || BEFORE) -> d_step { /* no step takes longer than a tick */
#else
  :: running > 0 -> d_step {
#endif
       for (c : 0 .. MOST - 1) {
         if :: ends[c] > 0 -> ends[c]-- :: else -> skip fi
       }
       if
       :: expiry > 1 -> expiry--
       :: expiry == 1 -> drop()
       :: else -> skip
       fi;
       if :: late_ends > 0 -> late_ends-- :: else -> skip fi;
#ifdef RESTARTS
       if :: guard > 0 -> guard-- :: else -> skip fi;
#endif
       for (c : 0 .. CLIENTS - 1) {
         if :: lease[c] > 0 -> lease[c]-- :: else -> skip fi;
         if :: known[c] > 0 -> known[c]-- :: else -> skip fi;
#ifdef GHOSTS_GO
         if :: own[c] > 0 -> own[c]-- :: else -> skip fi;
#endif
#ifdef LIVE
         moved[c] = (wants[c] == DEAD);
#endif
         if :: elapsed[c] < LEASE -> elapsed[c]++ :: else -> skip fi;
         if :: waited[c] < GRACE -> waited[c]++ :: else -> skip fi;
         if :: watched[c] < GRACE -> watched[c]++ :: else -> skip fi
       }
       c = 0
     }
  :: running == 0 -> break
  od
}

#ifdef LIVE
#ifdef STAYS
ltl the_dead_do_not_block { [] (wants[1] == DEAD -> <> (got[2] || wants[2] == DEAD)) }
#else
ltl all_get_in { <> (running == 0) }
#endif
#endif
