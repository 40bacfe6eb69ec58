/* The acquire of a set of majority locks (src/PROTOCOL.md), checked exhaustively by Spin (run.sh).
 *
 * Each key has a replica on each of three servers, and a replica has one holder and a queue. Restarts, lost
 * responses and fencing tokens concern a single key, so they are left to majority.pml.
 *
 * All clients acquire the keys in the same order, and the replicas of a key in the same order. A waiter renews the
 * keys of which it has a quorum. It does not renew the replicas of the key that it waits for, and releases them if
 * it waits for long. If it is then granted a later replica, it keeps that grant and reacquires the earlier replicas
 * without waiting. The model lets it try the remaining later replicas first, or not at all. Without a quorum, it
 * releases that key or the whole set, and starts over. If it has lost a key, it releases all keys and starts over.
 *
 * With LAGGING, each client may skip any server in its first round for a key. If the other two do not suffice, it
 * tries that server too, and waits there only if it holds no later replica.
 *
 * With EARLY, a client's batches may acquire any free replicas of its current and later keys, out of order. Such a
 * replica counts once the client reaches it. The client releases all the others before it waits.
 *
 * An assertion checks that each key has one holder, although FAULTS leases expire early and any server may be skipped
 * at any time. Separate searches, in which time passes only while all clients wait or work, check:
 *   LIVE     All clients acquire the set while any one server is down.
 *   ZONES    With LIVE, client 0 cannot reach the last server, and the others cannot reach the first. Client 0
 *            acquires the set, although the others acquire it repeatedly.
 *   NO_WAIT  With LAGGING, no server fails, and each client tries one key once without waiting. One of them wins.
 *
 * Each variant omits a rule of the specification, and Spin finds the error:
 *   ANY_KEY_ORDER     K1  Each client has its own order of the keys (with LIVE).
 *   IGNORE_LOSS       K2  A client does not check its earlier keys.
 *   KEEP_EARLY        K3  A waiter keeps the replicas that it has acquired out of order (with LIVE and EARLY).
 *   COUNT_GIVEN_BACK  M2  A waiter counts a replica that it has released.
 *   DROP_GRANT        M7  A waiter releases its later grant instead of reacquiring the earlier replicas (with ZONES).
 *   WAIT_BACKWARDS    M7  A client waits when it reacquires an earlier replica (WAIT_AGAIN). In addition, waiters may
 *                         keep and renew their replicas (RENEW_PART), which also violates M6. Either half passes
 *                         alone (with LIVE).
 */
#ifndef CLIENTS
#define CLIENTS 2
#endif
#ifndef KEYS
#define KEYS 2
#endif
#ifndef FAULTS
#define FAULTS 1
#endif
#ifdef WAIT_BACKWARDS
#define WAIT_AGAIN
#define RENEW_PART
#endif
#define NOBODY 0
#define REPLICAS (3 * KEYS) /* replica r belongs to key r / 3, and is at server r % 3 */

byte holder[REPLICAS]; /* client + 1 */
typedef a_client {
  bool counts[REPLICAS];
  byte queue;     /* the replica for which it waits, + 1 */
  byte ahead;     /* the number of waiters ahead of it in that queue */
  byte start;     /* the first key of its set */
  byte size;      /* how many keys its set has */
  byte keys;      /* how many keys it has acquired */
  bool lost;      /* one of these keys is lost */
  bool gave_back; /* it has released a replica of the key that it waits for */
  bool held;      /* it relies on holding all keys */
  bool works;     /* it holds the set until time passes */
  bool keeps      /* it does not release its replicas while it waits */
};
a_client c[CLIENTS];
byte dead = 3, faults, served, losers;
bool put_off;
hidden byte j, r, freed;

#define KEY(i, n) ((c[i].start + n) % KEYS)
#define FIRST(i) (3 * KEY(i, c[i].keys)) /* the first replica of the key that it waits for */
/* Whether client i has a quorum of the key that begins at this replica. */
#define MAJORITY(i, first) (c[i].counts[first] + c[i].counts[first + 1] + c[i].counts[first + 2] >= 2)
#ifdef ZONES
#define REACHES(s) (s != (i == 0 -> 2 : 0))
#define ALL_IN (served > 0)
#else
#define REACHES(s) (s != dead)
#define ALL_IN (served == CLIENTS)
#endif
#define HOLDS_LATER (left_out < 1 && c[i].counts[FIRST(i) + 1] || left_out < 2 && c[i].counts[FIRST(i) + 2])
#ifdef IGNORE_LOSS
#define LOST(i) false
#else
#define LOST(i) c[i].lost
#endif

/* A free replica is granted to the first waiter. */
inline vacate(replica) {
  freed = replica;
  holder[freed] = NOBODY;
  for (j : 0 .. CLIENTS - 1) {
    if
    :: c[j].queue == freed + 1 && c[j].ahead == 0 ->
       holder[freed] = j + 1; c[j].counts[freed] = true; c[j].queue = 0
    :: c[j].queue == freed + 1 && c[j].ahead > 0 -> c[j].ahead--
    :: else -> skip
    fi
  }
  skip
}

inline release(who, replica) {
  c[who].counts[replica] = false;
  if :: holder[replica] == who + 1 -> vacate(replica) :: else -> skip fi
}

/* Releases the replicas of the key that the client is acquiring. */
inline give_back(who) {
  for (r : FIRST(who) .. FIRST(who) + 2) {
    if
    :: holder[r] == who + 1 ->
       release(who, r); c[who].gave_back = true
#ifdef COUNT_GIVEN_BACK
       ; c[who].counts[r] = true
#endif
    :: else -> skip
    fi
  }
  skip
}

inline take(replica) { holder[replica] = i + 1; c[i].counts[replica] = true }

/* A batch may reach any subset of the servers, and stop at any key. */
inline take_early() {
  atomic {
    do
    :: s < 3 * (c[i].size - c[i].keys) ->
       if
       :: REACHES(s % 3) && holder[FIRST(i) + s] == NOBODY -> holder[FIRST(i) + s] = i + 1
       :: skip
       fi;
       s++
    :: else -> s = 0; break
    od
  }
}

inline release_early() {
  for (r : 0 .. REPLICAS - 1) {
    if :: holder[r] == i + 1 && !c[i].counts[r] -> vacate(r) :: else -> skip fi
  }
  skip
}

/* The wait ends with the grant, or with the loss of an earlier key. */
inline wait_for(replica) {
  d_step {
    if
    :: holder[replica] == NOBODY || holder[replica] == i + 1 -> take(replica)
    :: else ->
#if defined(EARLY) && !defined(KEEP_EARLY)
       release_early();
#endif
       for (j : 0 .. CLIENTS - 1) { c[i].ahead = c[i].ahead + (c[j].queue == replica + 1) }
       c[i].queue = replica + 1
    fi
  };
  d_step { c[i].queue == 0 || LOST(i) ->
    for (j : 0 .. CLIENTS - 1) {
      if
      :: c[i].queue > 0 && c[j].queue == c[i].queue && c[j].ahead > c[i].ahead -> c[j].ahead--
      :: else -> skip
      fi
    }
    c[i].queue = 0; c[i].ahead = 0
  }
}

proctype client(byte i) {
  byte s, granted;
  byte left_out = 3;
  bool is_retry;
#ifdef RENEW_PART
  if :: c[i].keeps = true :: skip fi;
#endif
next_key:
#ifdef LAGGING
  atomic { if :: !is_retry -> select (left_out : 0 .. 3) :: else -> skip fi; is_retry = true };
#endif
#ifdef EARLY
  take_early();
#endif
  do
  :: s < 3 && !MAJORITY(i, FIRST(i)) && !LOST(i) ->
     if
#ifdef LAGGING
     :: atomic { !REACHES(s) && left_out < 3 && left_out != s && !HOLDS_LATER ->
          if :: left_out < s -> wait_for(FIRST(i) + left_out) :: else -> skip fi;
          left_out = 3 }
#endif
     :: REACHES(s) && s != left_out ->
#ifdef NO_WAIT
        if
        :: d_step { holder[s] == NOBODY -> take(s) }
        :: atomic { holder[s] != NOBODY -> losers++; assert(losers < CLIENTS) /* NO WINNER */ };
           d_step { give_back(i) };
end_lost:  false
        fi;
#endif
        wait_for(FIRST(i) + s);
        if
        :: atomic { c[i].gave_back -> granted = s; if :: s = 2 :: skip fi }
        :: else -> skip
        fi
#if defined(LIVE) || defined(NO_WAIT)
     :: else -> skip
#else
     :: true
#endif
     fi;
     s++
  :: else -> s = 0; break
  od;
#ifndef DROP_GRANT
  do
  :: s < granted && !MAJORITY(i, FIRST(i)) && !LOST(i) ->
     if
#ifdef WAIT_AGAIN
     :: REACHES(s) -> c[i].keeps = true; wait_for(FIRST(i) + s)
#else
     :: d_step { REACHES(s) && holder[FIRST(i) + s] == NOBODY -> take(FIRST(i) + s) }
#endif
     :: else -> skip
     fi;
     s++
  :: else -> break
  od;
#endif
#ifdef LAGGING
  if
  :: left_out < 3 && REACHES(left_out) && !MAJORITY(i, FIRST(i)) && !LOST(i) ->
     if
     :: !HOLDS_LATER -> wait_for(FIRST(i) + left_out)
     :: d_step { HOLDS_LATER ->
          if :: holder[FIRST(i) + left_out] == NOBODY -> take(FIRST(i) + left_out) :: else -> skip fi }
     fi
  :: else -> skip
  fi;
#endif
  atomic {
    left_out = 3; s = 0; granted = 0; c[i].gave_back = false;
#ifndef RENEW_PART
    c[i].keeps = false;
#endif
    if
    :: MAJORITY(i, FIRST(i)) && !LOST(i) ->
       c[i].keys++; is_retry = false;
       if :: c[i].keys < c[i].size -> goto next_key :: else -> skip fi;
       d_step {
         for (j : 0 .. CLIENTS - 1) { assert(!c[j].held) } /* TWO HOLDERS: any two sets share a key */
         c[i].held = true
       }
    :: !MAJORITY(i, FIRST(i)) && !LOST(i) ->
       d_step { give_back(i); c[i].gave_back = false };
       if :: goto next_key :: goto release_all fi
    :: else -> goto release_all
    fi
  };
#ifdef LIVE
  c[i].works = true;
  !c[i].works;
#endif
release_all:
  atomic { granted = (c[i].keys == c[i].size); c[i].held = false; c[i].keys = 0; c[i].lost = false; s = REPLICAS };
  do
  :: d_step { s > 0 -> s--; release(i, s) }
  :: else -> break
  od;
  if
#ifdef ZONES
  :: granted && i == 0 -> served++
#else
  :: granted -> served++
#endif
  :: else -> granted = 0; goto next_key
  fi
}

/* A lease expires, which its holder knows from its own clock. */
inline expire(replica) {
  r = holder[replica] - 1;
  release(r, replica);
  for (j : 0 .. c[r].keys - 1) {
    if :: !MAJORITY(r, 3 * KEY(r, j)) -> c[r].lost = true; c[r].held = false :: else -> skip fi
  }
  skip
}

#define EXPIRY(replica) d_step { faults < FAULTS && holder[replica] != NOBODY -> expire(replica); faults++ }

/* The next fault may be postponed until time has passed, because an enabled step would keep time from passing. */
proctype leases() {
end:
  do
  :: EXPIRY(0)
  :: EXPIRY(1)
  :: EXPIRY(2)
#if KEYS == 2
  :: EXPIRY(3)
  :: EXPIRY(4)
  :: EXPIRY(5)
#endif
#ifdef LIVE
  :: atomic { faults < FAULTS -> put_off = true; !put_off }
#endif
  od
}

init {
  byte n;
  atomic {
#if defined(LIVE) && !defined(ZONES)
    select (dead : 0 .. 2);
#endif
    for (n : 0 .. CLIENTS - 1) { c[n].size = KEYS; run client(n) }
    if /* the last client may want only one of the keys */
    :: skip
    :: c[CLIENTS - 1].size = 1
    :: c[CLIENTS - 1].size = 1; c[CLIENTS - 1].start = KEYS - 1
    fi;
#ifdef ANY_KEY_ORDER
    c[0].start = 1;
#endif
    n = 0;
    run leases()
  };
end:
  do
#ifdef LIVE
  :: atomic { timeout && !ALL_IN -> d_step {
       for (n : 0 .. CLIENTS - 1) {
         c[n].works = false;
         if :: c[n].queue > 0 && !c[n].keeps -> give_back(n) :: else -> skip fi
       }
       n = 0; put_off = false } }
#else
  :: d_step { c[0].queue > 0 -> give_back(0) }
  :: d_step { c[1].queue > 0 -> give_back(1) }
#endif
  od
}

#ifdef LIVE
never { accept: do :: !ALL_IN od }
#endif
