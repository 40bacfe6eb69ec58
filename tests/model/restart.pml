/* The return of a holder after a restart or a flush (src/PROTOCOL.md), checked exhaustively by spin (run.sh).
 *
 * A holder has the lock at the OLD start of a server, and renews it. Then its name leads to a NEW
 * start, which is empty. The old one has ended, or it is only cut off and serves a client of its
 * own. Clients can reach the new one only some time later. A newcomer acquires and releases there.
 * Time passes in ticks between any two steps.
 *
 * Assertions check:
 * - A holder that counts on its return, or renews its lease, has had no other holder beside it.
 * - With PROMPT, the holder reaches the new server within the pause. Then no other client gets the
 *   lock within its lease, and the return succeeds unless the lease has ended.
 * - With GUARDED, the newcomer waits for its own lease, which is longer than the window. Then it
 *   gets no lock within the holder's lease, however late that is.
 * - With NEW_CLIENT, the newcomer has not used the server before, and the window is as long as the
 *   holder's lease. It waits until the server has run for the window without a flush, or has been
 *   in use for that long. It then gets no lock within the holder's lease either.
 * - With PROMPT, NEW_CLIENT and STANDBY, the new server has run for longer than the window. The
 *   pause alone then protects the holder.
 *
 * Each of these names breaks the protocol in one way when defined, and spin finds the error:
 *   ZLOCK_SKIPS      with PROMPT: a ZLock that does not pause
 *   NO_PAUSE         with PROMPT: a newcomer that does not pause
 *   FROM_START       with PROMPT: a pause that counts from the server's start, or not for a flush
 *   ANY_MEMO         with PROMPT: a memo that counts though it names the epoch before
 *   SHORT_OPENS      with GUARDED: a guard that a shorter lease has opened for all
 *   ONLY_PAUSE       with NEW_CLIENT: a newcomer that waits only for the pause
 *   RAW_UPTIME       with NEW_CLIENT: a newcomer that does not allow for the excess in `uptime`
 *   IGNORE_FLUSH     with NEW_CLIENT: a newcomer that counts from the start of a flushed server
 *   TRUST_MEMO       with NEW_CLIENT: a newcomer that stops waiting once any lock was granted
 *   TRUST_UPTIME     with STANDBY: a newcomer that skips the pause at a server that has run for long
 *   NO_MEMO          a newcomer that leaves no memo of its grant
 *   MEMO_FIRST       a holder that reads the memo before it writes its entry
 *   RENEW_IF_SILENT  a holder that renews at the new server, while the old one may still run
 */

#define LEASE 4
#define PAUSE 2
#define WINDOW LEASE
#define EXCESS 1 /* by which the reported uptime can exceed the true one */
#define OLD 0
#define NEW 1

#if defined(RAW_UPTIME)
#define HAS_RUN_FOR_WINDOW (uptime >= WINDOW)
#elif defined(IGNORE_FLUSH)
#define HAS_RUN_FOR_WINDOW (uptime >= WINDOW + EXCESS || was_flushed)
#else
#define HAS_RUN_FOR_WINDOW (uptime >= WINDOW + EXCESS)
#endif

#if defined(NO_PAUSE)
#define IS_OPEN true
#elif defined(SHORT_OPENS)
#define IS_OPEN (age >= LEASE - 1)
#elif defined(GUARDED)
#define IS_OPEN (age == LEASE)
#elif defined(TRUST_UPTIME)
#define IS_OPEN (HAS_RUN_FOR_WINDOW || age >= WINDOW)
#elif defined(TRUST_MEMO)
#define IS_OPEN (HAS_RUN_FOR_WINDOW || age >= WINDOW || GRANTED)
#elif defined(NEW_CLIENT) && !defined(ONLY_PAUSE)
#define IS_OPEN ((HAS_RUN_FOR_WINDOW || age >= WINDOW) && (age >= PAUSE || GRANTED))
#else
#define IS_OPEN (age >= PAUSE || GRANTED)
#endif

#ifdef ANY_MEMO
#define GRANTED (memo || late_memo)
#else
#define GRANTED memo
#endif

mtype = { nobody, holder, other };

mtype entry[2] = nobody; /* who holds the key at each server */
byte left[2];            /* ticks until that entry expires */
bool has_moved;          /* the name leads to the new server */
bool old_has_ended;
bool is_reachable;       /* clients can reach the new server */
byte age;                /* since then, up to LEASE */
byte uptime;             /* as reported, since the start or flush, up to WINDOW + EXCESS */
bool was_flushed;        /* the server had run for a long time before it became empty */
bool late_memo;          /* the memo of an old grant has arrived after a flush */
bool memo;               /* a lock was granted at the new server */

byte lease;              /* ticks left to the holder */
bool is_settled;         /* the holder has come back, or knows of its loss */
bool was_passed;         /* another client has held the lock */

inline write(at, who, ticks) { entry[at] = who; left[at] = ticks }

inline grant() {
#if defined(PROMPT) || defined(GUARDED) || defined(NEW_CLIENT)
  assert(lease == 0);
#endif
  was_passed = true
}

proctype first_holder() {
  bool is_there, has_memo;
  do
  :: d_step { !has_moved && lease > 0 -> write(OLD, holder, LEASE); lease = LEASE }
  :: is_reachable -> break
  od;
#ifdef MEMO_FIRST
  has_memo = GRANTED;
#endif
  atomic { /* add and gets */
    is_there = entry[NEW] == nobody && lease > 0;
    if
    :: is_there -> write(NEW, holder, lease)
    :: else -> skip
    fi
  }
#ifndef MEMO_FIRST
  has_memo = GRANTED;
#endif
  d_step {
    is_settled = true;
    if
    :: is_there && !has_memo && lease > 0 -> assert(!was_passed)
    :: else ->
#ifdef PROMPT
       assert(lease == 0);
#endif
       lease = 0
    fi
  }
end:
  do
#ifdef RENEW_IF_SILENT
  :: d_step { lease > 0 ->
#else
  :: d_step { lease > 0 && old_has_ended ->
#endif
       assert(!was_passed);
       write(NEW, holder, LEASE);
       lease = LEASE
     }
  od
}

proctype newcomer() {
end:
  do
  :: d_step { is_reachable && IS_OPEN && entry[NEW] == nobody -> write(NEW, other, LEASE) }
#ifndef NO_MEMO
     memo = true;
#endif
     d_step {
       if
       :: entry[NEW] == other -> grant()
       :: else -> skip /* its lease is over */
       fi
     }
     d_step {
       if
       :: entry[NEW] == other -> write(NEW, nobody, 0)
       :: else -> skip
       fi
     }
  od
}

/* It leaves no memo, and its own store protects it. Its entry must not be in the holder's way. */
proctype zlock() {
end:
#ifdef ZLOCK_SKIPS
  d_step { is_reachable && entry[NEW] == nobody -> write(NEW, other, LEASE) }
#else
  d_step { is_reachable && (age >= PAUSE || GRANTED) && entry[NEW] == nobody -> write(NEW, other, LEASE) }
#endif
}

/* It still reaches the old server. */
proctype cut_off_client() {
end:
  d_step { !old_has_ended && entry[OLD] == nobody -> write(OLD, other, LEASE); grant() }
}

/* It waits only for the pause, and locks another key. */
proctype unguarded_client() {
end:
  d_step { is_reachable && age >= PAUSE -> memo = true }
}

proctype time() {
  byte at;
  do
#ifdef PROMPT
  :: d_step { is_settled || !is_reachable || age + 1 < PAUSE ->
#else
  :: d_step {
#endif
#ifdef FROM_START
       if :: has_moved && age < LEASE -> age++ :: else -> skip fi;
#else
       if :: is_reachable && age < LEASE -> age++ :: else -> skip fi;
#endif
#ifdef NEW_CLIENT
       if :: has_moved && uptime < WINDOW + EXCESS -> uptime++ :: else -> skip fi;
#endif
       if :: lease > 0 -> lease-- :: else -> skip fi;
       for (at : OLD .. NEW) {
         if
         :: left[at] > 1 -> left[at]--
         :: else -> write(at, nobody, 0)
         fi
       }
       at = 0
     }
  od
}

init {
  atomic {
    write(OLD, holder, LEASE);
    lease = LEASE;
    run first_holder();
    run newcomer();
    run cut_off_client();
#ifdef PROMPT
    run zlock();
#endif
#ifdef NEW_CLIENT
    run unguarded_client();
#ifdef STANDBY
    uptime = WINDOW + EXCESS;
#else
    if :: uptime = 0 :: uptime = EXCESS fi;
#endif
    if :: was_flushed = false :: was_flushed = true fi;
#endif
    run time()
  }
  has_moved = true;
  is_reachable = true;
  late_memo = true;
  if
  :: old_has_ended = true /* at any later time, its address refuses a connection */
  :: skip
  fi
}
