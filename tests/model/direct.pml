/* Direct handoffs (src/PROTOCOL.md), checked exhaustively by Spin (run.sh).
 *
 * Three clients are queued in the order of their numbers, and client 0 holds the lock. A waiter polls, gives up, or
 * starts with a short lease, either on a poll that shows its grant or on its predecessor's datagram. A holder may
 * confirm, expose its token to an inner lock, and finish. Its datagram and its release each arrive at any later
 * time or never, and the datagram may be duplicated. A competing client (`rival`) removes a holder whose lease or
 * confirmation grace has expired, along with the waiters that are presumed dead. Time passes in ticks between any
 * two steps.
 *
 * With MOVE, the server list changes at any time, after which another server grants the lock once a lease duration
 * has passed. With EPOCH, the fencing epoch rises at any time.
 *
 * Assertions check:
 * - No two clients rely on the lock at once, and they start in the order of the queue.
 * - A confirmation fails only if the lease has expired.
 * - Each inner lock gets a higher token than the one before it.
 *
 * Each variant omits a rule of the specification, and Spin finds the error:
 *   FROM_WAITER   N1  A waiter offers a handoff when it gives up.
 *   BEFORE_END    N1  A holder offers a handoff while it is still working.
 *   NOT_ALONE     N1  A reader or a member of a named owner offers a handoff.
 *   ANY_SENDER    N2  A waiter accepts the offer of any entry.
 *   GIVEN_UP      N2  A client accepts an offer after it has stopped waiting.
 *   OLD_METADATA  N2  A waiter accepts an offer although its last poll showed other metadata (with MOVE).
 *   ANY_EPOCH     N2  A waiter accepts an offer with another fencing epoch (with EPOCH).
 *   FROM_MESSAGE  N3  The short lease is measured from the datagram, which also violates H1.
 *   FROM_POLL     N3  The short lease is measured only from the last poll, and not from the last write.
 *   KEEP_AHEAD    N4  The confirmation does not remove the entries that were ahead.
 *   EARLY_TOKEN   N4  The token comes from the last read before the handoff.
 */

#define CLIENTS 3
#define LEASE 2 /* also the confirmation grace */

/* The record and the server metadata */
bool is_in[CLIENTS] = true;
bool is_confirmed[CLIENTS];
byte cas = 1;
byte left = LEASE;     /* ticks until the competing client may remove the first entry */
byte awake[CLIENTS];   /* ticks until a waiter that writes nothing is presumed dead */
bool is_moving; /* a server list change has begun */
byte move_left = LEASE; /* ticks until the new home server grants the lock */
byte epoch = 1; /* the fencing epoch */

/* The datagrams that offer a handoff, and the releases, while they are in flight */
bool has_said[CLIENTS];
byte said_epoch[CLIENTS] = 1;
bool is_releasing[CLIENTS];

/* The ticks for which each client relies on the lock, or would after a grant or a handoff */
byte lease[CLIENTS];
byte since_poll[CLIENTS];

/* For the assertions */
byte partner;          /* the lease of a second holder beside client 0 */
byte last_started;
byte last_token;

#define FIRST (is_in[0] -> 0 : (is_in[1] -> 1 : (is_in[2] -> 2 : CLIENTS)))
#define AHEAD (me == 2 && is_in[1] -> 1 : 0)
#define RELYING ((lease[0] > 0) + (lease[1] > 0) + (lease[2] > 0))
#define MIN(a, b) (a < b -> a : b)

#ifdef ANY_SENDER
#define IS_OFFERED (has_said[ahead] || has_said[0])
#else
#define IS_OFFERED has_said[ahead]
#endif

#if defined(FROM_MESSAGE)
#define DIRECT_LEASE LEASE
#elif defined(FROM_POLL)
#define DIRECT_LEASE since_poll[me]
#else
#define DIRECT_LEASE MIN(since_poll[me], awake[me])
#endif

#ifdef OLD_METADATA
#define SAW_SAME_METADATA true
#else
#define SAW_SAME_METADATA (!saw_move)
#endif

#ifdef ANY_EPOCH
#define HAS_SAME_EPOCH true
#else
#define HAS_SAME_EPOCH (said_epoch[ahead] == known_epoch)
#endif

inline erase(who) {
  if
  :: is_in[who] ->
     if :: FIRST == who -> left = LEASE :: else -> skip fi;
     is_in[who] = false;
     cas++
  :: else -> skip
  fi
}

inline begin_work() {
  assert(RELYING == 1 && partner == 0 && me > last_started);
  last_started = me
}

inline announce() { has_said[me] = true; said_epoch[me] = known_epoch }

proctype client(byte me) {
  byte ahead = (me > 0 -> me - 1 : 0);
  byte known_epoch = 1;
  byte known_cas = 1;
  bool saw_move, is_direct;

  do /* waits */
  :: me == 0 -> break
  :: d_step { me > 0 && is_in[me] && FIRST != me -> /* a poll */
       ahead = AHEAD; since_poll[me] = LEASE; saw_move = is_moving; known_cas = cas
     }
  :: d_step { me > 0 && is_in[me] && FIRST != me -> awake[me] = LEASE } /* a refresh */
  :: atomic { me > 0 && FIRST == me && !is_moving && since_poll[me] > 0 ->
       known_epoch = epoch; known_cas = cas; lease[me] = since_poll[me]; begin_work(); break
     }
  :: atomic { me > 0 && IS_OFFERED && SAW_SAME_METADATA && HAS_SAME_EPOCH && DIRECT_LEASE > 0 ->
       is_direct = true; lease[me] = DIRECT_LEASE; begin_work(); break
     }
  :: atomic { me > 0 && !is_releasing[me] -> /* gives up */
       is_releasing[me] = true;
#ifdef FROM_WAITER
       announce();
#endif
#ifndef GIVEN_UP
       goto done
#endif
     }
  od;

#ifdef BEFORE_END
  atomic { announce() }
#endif
  if
  :: atomic { lease[me] > 0 && !is_moving -> /* confirms, and exposes its token to an inner lock */
#ifndef KEEP_AHEAD
       if
       :: is_direct && me == 2 -> erase(0); erase(1)
       :: is_direct && me == 1 -> erase(0)
       :: else -> skip
       fi;
#endif
       assert(FIRST == me);
       is_confirmed[me] = true; left = LEASE; lease[me] = LEASE; cas++;
#ifndef EARLY_TOKEN
       known_cas = cas;
#endif
       assert(16 * known_epoch + known_cas > last_token);
       last_token = 16 * known_epoch + known_cas
     }
  :: skip
  fi;
  atomic { /* finishes */
    if :: lease[me] > 0 -> announce() :: else -> skip fi;
    lease[me] = 0;
    is_releasing[me] = true
  }
done:
  skip
}

proctype network() {
end:
  do
  :: d_step { is_releasing[0] && is_in[0] && partner == 0 -> erase(0) }
  :: d_step { is_releasing[1] && is_in[1] -> erase(1) }
  :: d_step { is_releasing[2] && is_in[2] -> erase(2) }
  od
}

proctype rival() {
  byte first, other;
end:
  do
  :: d_step { FIRST < CLIENTS && left == 0 ->
       first = FIRST;
       for (other : first + 1 .. CLIENTS - 1) {
         if :: !is_confirmed[first] && awake[other] == 0 -> erase(other) :: else -> skip fi
       }
       erase(first);
       first = 0; other = 0
     }
  :: d_step { FIRST == CLIENTS || move_left == 0 -> assert(RELYING == 0) }
#ifdef MOVE
  :: is_moving = true
#endif
#ifdef EPOCH
  :: epoch = 2
#endif
  od
}

#define TICK(count) count = (count > 0 -> count - 1 : 0)

proctype time() {
  byte at;
  do
  :: d_step {
       TICK(left);
       TICK(partner);
       if :: is_moving -> TICK(move_left) :: else -> skip fi;
       for (at : 0 .. CLIENTS - 1) { TICK(lease[at]); TICK(since_poll[at]); TICK(awake[at]) }
       at = 0
     }
  od
}

init {
  atomic {
    lease[0] = LEASE;
    if :: is_confirmed[0] = true :: skip fi;
#ifdef NOT_ALONE
    partner = LEASE;
#endif
    awake[1] = LEASE; awake[2] = LEASE;
    since_poll[1] = LEASE; since_poll[2] = LEASE;
    run client(0); run client(1); run client(2);
    run network(); run rival(); run time()
  }
}
