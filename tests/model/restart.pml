/* The return of a holder after a restart (src/PROTOCOL.md), checked exhaustively by spin (run.sh).
 *
 * A holder has the lock at the OLD start of a server, and renews it. Then its name leads to a NEW
 * start, which is empty. The old one has ended, or it is only cut off and serves a client of its
 * own. A newcomer, which has no restart guard, acquires and releases at the new one. Time passes in
 * ticks between any two steps.
 *
 * Assertions check:
 * - A holder that counts on its return, or renews its lease, has had no other holder beside it.
 * - With PROMPT, the holder reaches the new server within the pause. Then no other client gets the
 *   lock within its lease, and the return succeeds unless the lease has ended.
 *
 * Each of these names breaks the protocol in one way when defined, and spin finds the error:
 *   NO_PAUSE         with PROMPT: a newcomer that does not pause
 *   NO_MEMO          a newcomer that leaves no memo of its grant
 *   MEMO_FIRST       a holder that reads the memo before it writes its entry
 *   RENEW_IF_SILENT  a holder that renews at the new server, while the old one may still run
 */

#define LEASE 4
#define PAUSE 2
#define OLD 0
#define NEW 1

mtype = { nobody, holder, other };

mtype entry[2] = nobody; /* who holds the key at each server */
byte left[2];            /* ticks until that entry expires */
bool has_moved;          /* the name leads to the new server */
bool old_has_ended;
byte age;                /* of the new server, up to PAUSE */
bool memo;               /* a lock was granted at the new server */

byte lease;              /* ticks left to the holder */
bool is_settled;         /* the holder has come back, or knows of its loss */
bool was_passed;         /* another client has held the lock */

inline write(at, who, ticks) { entry[at] = who; left[at] = ticks }

inline grant() {
#ifdef PROMPT
  assert(lease == 0);
#endif
  was_passed = true
}

proctype first_holder() {
  bool is_there, has_memo;
  do
  :: d_step { !has_moved && lease > 0 -> write(OLD, holder, LEASE); lease = LEASE }
  :: has_moved -> break
  od;
#ifdef MEMO_FIRST
  has_memo = memo;
#endif
  atomic { /* add and gets */
    is_there = entry[NEW] == nobody && lease > 0;
    if
    :: is_there -> write(NEW, holder, lease)
    :: else -> skip
    fi
  }
#ifndef MEMO_FIRST
  has_memo = memo;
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
#ifdef NO_PAUSE
  :: d_step { has_moved && entry[NEW] == nobody -> write(NEW, other, LEASE) }
#else
  :: d_step { age == PAUSE && entry[NEW] == nobody -> write(NEW, other, LEASE) }
#endif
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

/* It still reaches the old server. */
proctype cut_off_client() {
end:
  d_step { !old_has_ended && entry[OLD] == nobody -> write(OLD, other, LEASE); grant() }
}

proctype time() {
  byte at;
  do
#ifdef PROMPT
  :: d_step { is_settled || age + 1 < PAUSE ->
#else
  :: d_step {
#endif
       if :: has_moved && age < PAUSE -> age++ :: else -> skip fi;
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
    run time()
  }
  has_moved = true;
  if
  :: old_has_ended = true /* at any later time, its address refuses a connection */
  :: skip
  fi
}
