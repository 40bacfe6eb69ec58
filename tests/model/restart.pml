/* A holder that reclaims its lock after a restart or flush (src/PROTOCOL.md), checked exhaustively by Spin (run.sh).
 *
 * A holder has the lock on the OLD server, and renews it. Then the server's name leads to a NEW server, which is
 * empty. The old server has either exited, or is only partitioned and still serves one client. Clients can reach the
 * new server only some time later. A second client (`newcomer`) acquires and releases the lock there. Time passes in
 * ticks between any two steps.
 *
 * Assertions check:
 * - If a holder relies on its reclaim or renews its lease, no other client has held the lock in between.
 * - With PROMPT, the holder reaches the new server within the restart pause. No other client then gets the lock
 *   within the holder's lease, and the reclaim succeeds unless that lease has expired.
 * - With GUARDED, the second client waits for its own lease duration, which exceeds `restart_window`. It then gets
 *   no lock within the holder's lease, however late the holder is.
 * - With NEW_CLIENT, the second client is a new client, and `restart_window` is as long as the holder's lease. The
 *   client waits until the server has run for that window without a flush, or has been in use for that long. It then
 *   gets no lock within the holder's lease either.
 * - With PROMPT, NEW_CLIENT and STANDBY, the new server has run for longer than the window, so the restart pause
 *   alone protects the holder.
 *
 * Each variant omits a rule of the specification, and Spin finds the error. MEMO means the marker `^granted`.
 *   SHORT_OPENS      G1  A shorter lease ends the restart guard for all acquires (with GUARDED).
 *   ONLY_PAUSE       G2  A new client waits only for the restart pause (with NEW_CLIENT).
 *   RAW_UPTIME       G2  A new client does not allow for the excess in `uptime` (with NEW_CLIENT).
 *   IGNORE_FLUSH     G2  A new client counts from the start of a flushed server (with NEW_CLIENT).
 *   TRUST_MEMO       G2  A new client stops waiting once the marker shows a grant (with NEW_CLIENT).
 *   NO_PAUSE         G3  The second client skips the restart pause (with PROMPT).
 *   FROM_START       G3  The pause counts from the server's start, so a flush has none (with PROMPT).
 *   TRUST_UPTIME     G3  A new client skips the pause on a server that has run for long (with STANDBY).
 *   NO_MEMO          G4  The second client does not write the marker.
 *   ANY_MEMO         G4  The marker counts although it names the previous cache generation (with PROMPT).
 *   MEMO_FIRST       G5  The holder reads the marker before it writes its entry.
 *   RENEW_IF_SILENT  G6  The holder renews on the new server while the old one may still be running.
 *   ZLOCK_SKIPS      X3  A ZLock skips the restart pause (with PROMPT).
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
bool late_memo;          /* the marker of an earlier grant has arrived after a flush */
bool memo;               /* the marker `^granted`: a lock was granted on the new server */

byte lease;              /* ticks left of the holder's lease */
bool is_settled;         /* the holder has reclaimed its lock, or knows of its loss */
bool was_passed;         /* another client has held the lock */

inline write(at, who, ticks) { entry[at] = who; left[at] = ticks }

inline grant() {
#if defined(PROMPT) || defined(GUARDED) || defined(NEW_CLIENT)
  assert(lease == 0);
#endif
  was_passed = true
}

proctype first_holder() {
  bool is_there, has_memo; /* has_memo: the holder has read the marker */
  do
  :: d_step { !has_moved && lease > 0 -> write(OLD, holder, LEASE); lease = LEASE }
  :: is_reachable -> break
  od;
#ifdef MEMO_FIRST
  has_memo = GRANTED;
#endif
  atomic { /* the reclaim: `add` and `gets` */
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
       :: else -> skip /* its lease has expired */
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

/* A fail-open lock writes no marker, because its store protects it. Its entry must not block the reclaim. */
proctype zlock() {
end:
#ifdef ZLOCK_SKIPS
  d_step { is_reachable && entry[NEW] == nobody -> write(NEW, other, LEASE) }
#else
  d_step { is_reachable && (age >= PAUSE || GRANTED) && entry[NEW] == nobody -> write(NEW, other, LEASE) }
#endif
}

/* This client still reaches the old server. */
proctype cut_off_client() {
end:
  d_step { !old_has_ended && entry[OLD] == nobody -> write(OLD, other, LEASE); grant() }
}

/* This client waits only for the restart pause, and locks another key. */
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
  :: old_has_ended = true /* at any later time, its address refuses connections */
  :: skip
  fi
}
