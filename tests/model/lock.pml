/* A lock without a queue (src/PROTOCOL.md), checked exhaustively by Spin (run.sh).
 *
 * CLIENTS clients try to acquire one key on one server, ATTEMPTS times each. Time passes in ticks between any two
 * steps, which models a client that stalls or crashes, a delayed message, and a holder that keeps working after its
 * lease. In addition, up to FAULTS times, a request or a response is lost, or the server is restarted or flushed.
 * The server may also expire a record up to one tick early, which does not count as a fault. With STOPS, it may be
 * suspended, and then serves requests by an outdated clock until it updates that clock.
 *
 * A client does not wait for the response to its release. The deletion may be delayed, be lost, or fail because a
 * waiter has joined the queue (see log.pml). Unless it has crashed, the client therefore checks later whether its
 * entry still exists.
 *
 * Assertions check:
 * - Within its lease, a holder is the only one, and there has been no other since it acquired the lock.
 * - A release frees neither another client's lock nor a later lock of the same client.
 * - Fencing tokens increase.
 * - A store that compares tokens accepts no write after a write of a later holder.
 *
 * With LIVE, every client that keeps trying eventually acquires the lock. Responses that arrive are then on time,
 * and crashes count as faults. With ENDLESS as well, no record expires and no client crashes, so that the expiry of
 * a lease cannot hide an entry that was left behind.
 *
 * Each variant omits a rule of the specification, and Spin finds the error:
 *   PLAIN_DELETE  D1  A release uses `delete` instead of `cas`.
 *   GET_THEN_ADD  R1  An acquire reads whether the key is free, and then sets it.
 *   SHORT_TTL     L2  The expiry time lacks the extra tick for the lag of the server's clock.
 *   RELATIVE_TTL  L2  The server adds a TTL to its outdated clock (with STOPS).
 *   FROM_REPLY    L1  The lease is measured from the response instead of from before the request.
 *   NO_GUARD      G1  There is no restart guard.
 *   NO_CHECK      L5  A holder works without checking whether its lease has expired.
 *   NO_EPOCH      T1  A token consists of the CAS id alone, without the fencing epoch.
 *   STALE_CAS     D2  A CAS id from before a restart is used after it.
 *   NO_FENCING    T6  The store does not compare tokens.
 *   NO_CLEANUP    D3  An entry is not removed after an unacknowledged acquire (with LIVE and ENDLESS).
 *   NO_LOOK       D3  No client reads the record to check that its release was executed (with LIVE and ENDLESS).
 *   LATE_ENTRY    G5  A holder relies on a reclaim or renewal whose response arrives after its lease has expired.
 */

#ifndef CLIENTS
#define CLIENTS 2
#endif
#ifndef ATTEMPTS
#define ATTEMPTS 2
#endif
#ifndef FAULTS
#define FAULTS 2
#endif

#define LEASE 2
#ifdef SHORT_TTL
#define TTL LEASE
#else
#define TTL (LEASE + 1)
#endif

/* The server. The record (`item`) has an owner, which is an acquisition id, a CAS id and the ticks until it
 * expires. */
byte item_owner, item_cas, item_left, last_cas;
bool item_leaving; /* its owner has released it, and will check that it is gone */
byte epoch = 1; /* the fencing epoch, which also identifies the cache generation; 0 without metadata */
byte wall = 1;  /* rises whenever the metadata is created, as a wall clock does */
byte life;      /* the incarnation; no connection survives a change */
#ifdef STOPS
bool stopped; /* it is suspended, and responds to no request */
bool late;    /* its clock is frozen, which lasts for a while after it resumes */
byte lag;     /* of that clock, in ticks; more than TTL makes no difference */
#define SERVED !stopped
#else
#define SERVED true
#endif
#if defined(STOPS) && !defined(RELATIVE_TTL)
#define FULL_TTL (TTL + lag)
#else
#define FULL_TTL TTL
#endif

/* The clients' timers */
byte lease[CLIENTS];           /* ticks left of a holder's lease, or 0 */
byte elapsed[CLIENTS] = LEASE; /* ticks since a request was sent, up to LEASE */
byte guard[CLIENTS];           /* ticks left of the restart guard */
byte known[CLIENTS];           /* the fencing epoch last seen, or 0 */

/* A release in flight: its acquisition id, its CAS id, and the incarnation in which that was read. */
byte sent, sent_cas, sent_life;

/* What the assertions check. */
byte owners, faults, running = CLIENTS;
byte granted_epoch, granted_cas; /* the highest token granted */
byte written_epoch, written_cas; /* the highest token that has written */

#ifdef NO_EPOCH
#define LESS(e1, c1, e2, c2) ((c1) < (c2))
#else
#define LESS(e1, c1, e2, c2) ((e1) < (e2) || ((e1) == (e2) && (c1) < (c2)))
#endif

inline drop_item() {
  item_owner = 0;
  item_cas = 0;
  item_left = 0;
  item_leaving = false
}

inline store_item(by) {
  last_cas++;
  item_owner = by;
  item_cas = last_cas;
  item_left = FULL_TTL
}

/* Each response includes the metadata, which the client creates if it is missing. A new cache generation starts
 * the client's restart guard. */
inline see_epoch() {
  if
  :: epoch == 0 -> wall++; epoch = wall; last_cas++
  :: else -> skip
  fi;
  if
  :: known[i] != epoch ->
#ifndef NO_GUARD
     guard[i] = LEASE;
#endif
     known[i] = epoch
  :: else -> skip
  fi
}

/* Marks the entry of `me`, if it exists, for the later read that checks the release. */
inline look_later() {
  if
  :: item_owner == me -> item_leaving = true
  :: else -> skip
  fi
}

/* Sends the release without waiting for a response. An earlier release that is still in flight is lost. */
inline release() {
  sent = me;
  sent_cas = cas;
  sent_life = cas_life;
#ifndef NO_LOOK
  look_later()
#endif
}

/* The work under the lock: no other client may have a lease. */
inline work_alone() {
  other = 0;
  do
  :: other < CLIENTS -> assert(other == i || lease[other] == 0); other++
  :: else -> break
  od;
  other = 0
}

active [CLIENTS] proctype client() {
  byte i = _pid;
  byte attempts;
  byte me, cas, cas_life, my_epoch;
  byte token_epoch, token_cas;
  byte other;
  bool answered, free; /* answered: the response has arrived */
  known[i] = 1;

  do
#ifndef LIVE
  :: attempts == ATTEMPTS -> break
  :: attempts < ATTEMPTS && guard[i] == 0 -> /* acquire: `add` and `gets` in one request */
     attempts++;
#else
  :: guard[i] == 0 ->
#endif
     d_step {
       me = 0; cas = 0; answered = false; free = false;
       elapsed[i] = 0
     }
#ifdef GET_THEN_ADD
     free = (item_owner == 0);
     atomic {
       SERVED;
       if
       :: free -> owners++; me = owners; store_item(me); cas = item_cas
       :: else -> skip
       fi;
       cas_life = life;
       see_epoch();
       my_epoch = epoch;
       answered = true
     }
#else
     if
#ifdef LIVE
     :: atomic { item_owner != 0 && faults == FAULTS -> skip } /* contended: nothing changes */
#endif
     :: atomic { /* the request arrives */
          SERVED;
          if
          :: item_owner == 0 -> owners++; me = owners; store_item(me)
          :: else -> skip
          fi;
          if
          :: answered = true;
             cas_life = life;
             see_epoch();
             my_epoch = epoch;
             if
             :: me != 0 -> cas = item_cas
             :: else -> skip
             fi
#ifdef LIVE
             ;
             free = (cas != 0 && guard[i] == 0)
#endif
          :: faults < FAULTS -> faults++ /* the response is lost */
          fi
        }
     :: atomic { faults < FAULTS -> faults++ } /* the request is lost */
     fi;
#endif
#ifdef FROM_REPLY
     elapsed[i] = 0;
#endif

     if
     :: answered && cas == 0 -> skip /* another client holds it */
     :: !answered && me == 0 -> skip /* the request never arrived, or found another client's record */
     :: !answered && me != 0 -> /* unacknowledged, so the entry is removed in the background */
#ifndef NO_CLEANUP
        d_step { look_later() }
#else
        skip
#endif
     :: answered && cas != 0 ->
#ifdef LIVE
        if
#ifndef ENDLESS
        :: free && faults < FAULTS -> faults++; break /* crashes, and its release is lost */
#endif
        :: d_step { free -> release() }; break /* was granted the lock */
        :: d_step { !free -> release() }       /* the restart guard is running, so it releases */
        fi
#else
        if /* the response arrives */
        :: d_step { guard[i] > 0 || elapsed[i] == LEASE -> release() } /* too late, or during the guard */
        :: d_step { guard[i] == 0 && elapsed[i] < LEASE ->
             lease[i] = LEASE - elapsed[i];
             elapsed[i] = LEASE;
             work_alone();
             assert(LESS(granted_epoch, granted_cas, my_epoch, cas));
             granted_epoch = my_epoch;
             granted_cas = cas;
             token_epoch = my_epoch;
             token_cas = cas
           }

           /* The holder may renew, with `cas` and `gets` in one request, and measures the lease from before it. */
           if
           :: skip
           :: elapsed[i] = 0;
              atomic { /* the request arrives */
                SERVED;
                if
                :: item_owner == me && item_cas == cas && life == cas_life ->
                   last_cas++;
                   item_cas = last_cas;
                   item_left = FULL_TTL;
                   free = true
                :: item_owner == 0 && epoch != my_epoch -> /* a reclaim after a restart or flush */
                   store_item(me);
                   cas = 0; /* until the response arrives */
                   cas_life = life;
                   see_epoch();
                   my_epoch = epoch;
                   free = true
                :: else -> free = false
                fi;
                if
                :: answered = true; cas = (free -> item_cas : cas)
                :: faults < FAULTS -> faults++; answered = false
                fi
              }
              d_step { /* the response arrives */
                if
#ifdef LATE_ENTRY
                :: answered && free ->
#else
                :: answered && free && lease[i] > 0 ->
#endif
                   lease[i] = LEASE - elapsed[i];
                   assert(token_epoch == granted_epoch && token_cas == granted_cas)
                :: answered && !free -> lease[i] = 0 /* lost */
                :: else -> skip
                fi;
                elapsed[i] = LEASE
              }
           fi;

           /* The holder works, and its write reaches the store at any later time. */
           if
#ifdef NO_CHECK
           :: d_step { work_alone() }
#else
           :: d_step { lease[i] > 0 -> work_alone() }
           :: lease[i] == 0 -> skip
#endif
           fi;
           d_step {
#ifndef NO_FENCING
             if
             :: !LESS(token_epoch, token_cas, written_epoch, written_cas) ->
#endif
                assert(!LESS(token_epoch, token_cas, written_epoch, written_cas));
                written_epoch = token_epoch;
                written_cas = token_cas
#ifndef NO_FENCING
             :: else -> skip
             fi
#endif
           }

           d_step { lease[i] = 0; release() } /* it no longer relies on the lock */
        fi
#endif
     fi
  od;
  running--
}

#ifdef PLAIN_DELETE
#define REMOVES (item_owner != 0)
#elif defined(STALE_CAS)
#define REMOVES (item_cas == sent_cas)
#else
#define REMOVES (item_cas == sent_cas && life == sent_life)
#endif

/* The steps that follow a release. */
active proctype background() {
end:
  do
  :: atomic { SERVED && sent != 0 -> /* the deletion arrives */
       if
       :: sent_cas != 0 && REMOVES -> assert(item_owner == sent); drop_item()
       :: skip /* or is lost or rejected */
       fi;
       sent = 0; sent_cas = 0; sent_life = 0
     }
  :: d_step { SERVED && item_leaving -> drop_item() } /* the check; the next acquire does the same */
  od
}

/* All clocks but the wall clock run at the same rate. */
active proctype time() {
  byte c;
  do
  :: running > 0 -> d_step {
       if
#ifdef STOPS
       :: late -> lag = (lag < TTL -> lag + 1 : lag)
       :: !late && item_left > 1 -> item_left--
       :: !late && item_left == 1 -> drop_item()
#elif !defined(ENDLESS)
       :: item_left > 1 -> item_left--
       :: item_left == 1 -> drop_item()
#endif
       :: else -> skip
       fi;
       for (c : 0 .. CLIENTS - 1) {
         if :: lease[c] > 0 -> lease[c]-- :: else -> skip fi;
         if :: guard[c] > 0 -> guard[c]-- :: else -> skip fi;
         if :: elapsed[c] < LEASE -> elapsed[c]++ :: else -> skip fi
       }
       c = 0
     }
  :: running == 0 -> break
  od
}

/* The server's faults. */
active proctype nemesis() {
end:
  do
#ifndef ENDLESS
  :: d_step { item_left == 1 -> drop_item() } /* its clock may expire the record up to one tick early */
#endif
  :: d_step { faults < FAULTS -> /* SIGKILL and a restart */
       faults++;
       drop_item();
       last_cas = 0;
       epoch = 0;
#ifdef STOPS
       stopped = false;
       late = false;
       lag = 0;
#endif
       life++
     }
#ifdef STOPS
  :: d_step { faults < FAULTS && !late -> faults++; stopped = true; late = true } /* SIGSTOP */
  :: d_step { stopped -> stopped = false }                                        /* SIGCONT */
  :: d_step { late && !stopped -> /* it updates its clock */
       if
       :: item_left > lag -> item_left = item_left - lag
       :: item_left <= lag -> drop_item()
       fi;
       late = false;
       lag = 0
     }
#endif
  :: d_step { faults < FAULTS -> faults++; drop_item(); epoch = 0 } /* flush_all */
  :: running == 0 -> break
  od
}

#ifdef LIVE
ltl everybody_gets_a_turn { <> (running == 0) }
#endif
