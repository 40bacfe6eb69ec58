/* A list of servers that changes while clients lock (PROTOCOL.md, "Rules of server list changes"), as a model
 * for spin: what the items of the servers say, how a lost one is made again, and a mover that may
 * stop anywhere. places.pml has the queues and messages; here a record is only held or free.
 *
 * One key. Its home server is o under OLD, and n under NEW; both are in both lists. CLIENTS clients start
 * with either list, and ask ATTEMPTS times at most. LOSSES server items are lost without the records, so
 * leases go on. Only the mover dies, and every holder releases. Time passes only where the mover waits:
 * leases that began before are over then. Each step is one request, together with what the client
 * concludes from its answer.
 *
 * Checked: one holder within leases; with TOKENS also that tokens rise.
 *
 *   NO_WAIT          the mover does not wait
 *   NO_CHECK         the mover does not check that the items are as it wrote them
 *   EXTEND_ALONE     a holder at o alone that reads OLD>NEW goes on without n
 *   NO_LOOK          a lost item is made from the client's list, without reading the other items
 *   ONE_LOOK         a lost item is confirmed without a second read             (with two losses)
 *   UNCONFIRMED      an item that is not confirmed grants
 *   TOKEN_FROM_O     the token of o where both are held                         (with TOKENS, as what follows;
 *                                                                               without losses)
 *   NO_FLOOR         tokens at n are of its number alone
 *   NO_RAISE         the mover does not raise the numbers first                 (with a loss; not found so far)
 */
#ifndef CLIENTS
#define CLIENTS 2
#endif
#ifndef ATTEMPTS
#define ATTEMPTS 2 /* including failed ones */
#endif
#ifndef LOSSES
#define LOSSES 1
#endif
#ifndef ROUNDS
#define ROUNDS 2 /* of the mover, which begins again where it finds another's write */
#endif
#define O 0
#define N 1

#define NONE 0
#define MAYBE 1 /* not confirmed; of the list that its maker saw */
#define OLD 2
#define BOTH 3
#define NEW 4
#define CONFIRMED(state) ((state) >= OLD)
#ifdef UNCONFIRMED
#define GRANTS(state) ((state) == OLD || (state) == MAYBE)
#else
#define GRANTS(state) ((state) == OLD)
#endif
#define HIGHER(one, other) ((one) > (other) -> (one) : (other))

/* Without TOKENS all numbers stay 0. */
#ifdef TOKENS
#define NUMBER(value) (value)
/* A client that makes an item anew remembers no number here, so a lost number must not be much higher. */
#define MOST (LOSSES > 0 -> 2 : 3)
#else
#define NUMBER(value) 0
#endif

byte item[2], number[2], floor[2], id[2];
byte holder[2]; /* client + 1 */
byte cas[2];
/* Of the lease, and of the request for one: NO, or over; BEFORE the mover began to wait; or YOUNG. */
#define NO 0
#define BEFORE 1
#define YOUNG 2
byte lease[CLIENTS], asked[CLIENTS];
byte top_number, top_cas;
bool begun;

#define MAKE(s, state, its_number, its_floor) \
  item[s] = (state); number[s] = NUMBER(its_number); floor[s] = NUMBER(its_floor)

/* `add` of the lock, and the item in the same answer. */
inline take(s) {
  if
  :: holder[s] == 0 -> holder[s] = i + 1; cas[s] = NUMBER(cas[s] + 1); got = true
  :: else -> got = false
  fi
}
inline see(s) { seen = item[s]; seen_number = number[s]; seen_floor = floor[s] }
inline leave(s) {
  if
  :: holder[s] == i + 1 -> holder[s] = 0
  :: else -> skip
  fi
}

inline now_holds(its_number, its_cas) {
  lease[i] = asked[i];
  if
  :: lease[i] != NO ->
     for (k : 0 .. CLIENTS - 1) { assert(k == i || lease[k] == NO) } /* OVERLAP */
     k = 0;
#ifdef TOKENS
     assert(its_number > top_number || (its_number == top_number && its_cas > top_cas)); /* FELL */
     top_number = its_number; top_cas = its_cas
#endif
  :: else -> skip
  fi
}

/* A lost item, or one that is not confirmed, at `s`; the other server is 1 - s. */
inline establish(s) {
#ifdef NO_LOOK
  atomic {
    if
    :: !CONFIRMED(item[s]) -> id[s]++; MAKE(s, (with_new -> NEW : OLD), number[1 - s] + 2, 0)
    :: else -> skip
    fi
  }
#else
  atomic { best = item[1 - s]; best_number = number[1 - s]; best_floor = floor[1 - s] };
  if
  :: CONFIRMED(best) ->
     atomic {
       if
       :: item[s] == NONE -> id[s]++; MAKE(s, MAYBE, 0, 0)
       :: else -> skip
       fi;
       mine = id[s]
     };
#ifndef ONE_LOOK
     atomic { best = item[1 - s]; best_number = number[1 - s]; best_floor = floor[1 - s] };
#endif
     atomic {
       if
       :: CONFIRMED(best) && item[s] == MAYBE && id[s] == mine ->
          MAKE(s, best, HIGHER(best_number, best_floor) + 2, (best == BOTH -> best_floor : 0))
       :: else -> skip
       fi;
       best = 0; best_number = 0; best_floor = 0; mine = 0
     }
  :: else -> best = 0; best_number = 0; best_floor = 0
  fi
#endif
}

active [CLIENTS] proctype client() {
  byte i = _pid, k, seen, seen_number, seen_floor, best, best_number, best_floor, mine, attempts;
  bool with_new, got;
  atomic { begun; if :: with_new = false :: with_new = true fi };

again:
  atomic {
    seen = 0; seen_number = 0; seen_floor = 0; got = false; asked[i] = NO;
    if
    :: attempts == ATTEMPTS -> goto finished
    :: else -> attempts++; asked[i] = YOUNG
    fi;
    if
    :: with_new -> goto at_n_alone
    :: else -> skip
    fi
  };

at_o:
  atomic {
    take(O);
    see(O);
    if
    :: GRANTS(seen) && got -> now_holds(seen_number, cas[O]); goto holding
    :: (seen == BOTH || seen == NEW) && got -> skip
    :: CONFIRMED(seen) && !got -> goto again
    :: !CONFIRMED(seen) && !(GRANTS(seen) && got) ->
       if :: got -> holder[O] = 0 :: else -> skip fi;
       goto establish_o
    fi
  };

  /* At n, while it holds the lock at o. */
  atomic {
    take(N);
    best = item[N];
    if
    :: got && CONFIRMED(best) ->
#ifdef TOKENS
       best_number = number[N];
#ifdef TOKEN_FROM_O
       if
       :: seen == BOTH -> now_holds(seen_number, cas[O])
       :: else -> now_holds(best_number, cas[N])
       fi;
#else
#ifndef NO_FLOOR
       if :: seen == BOTH -> best_number = HIGHER(best_number, seen_floor) :: else -> skip fi;
       best_number = HIGHER(best_number, floor[N]);
#endif
       now_holds(best_number, cas[N]);
#endif
#else
       now_holds(0, 0);
#endif
       best = 0; best_number = 0;
       goto release
    :: else ->
       if :: got -> holder[N] = 0 :: else -> skip fi;
       holder[O] = 0;
       if
       :: !CONFIRMED(best) -> best = 0; goto establish_n
       :: else -> best = 0; goto again
       fi
    fi
  };

at_n_alone: /* has the new list */
  atomic {
    take(N);
    see(N);
    if
    :: seen == NEW && got -> now_holds(seen_number, cas[N]); goto release
    :: seen == NEW && !got -> goto again
    :: seen == OLD -> /* refused */
       if :: got -> holder[N] = 0 :: else -> skip fi;
       goto finished
    :: seen == BOTH -> /* the old list's server first */
       if :: got -> holder[N] = 0 :: else -> skip fi;
       goto at_o
    :: !CONFIRMED(seen) ->
       if :: got -> holder[N] = 0 :: else -> skip fi;
       goto establish_n
    fi
  };

establish_o:
  establish(O);
  goto again;
establish_n:
  establish(N);
  goto again;

holding: /* o alone */
  if
  :: atomic { lease[i] != NO -> asked[i] = YOUNG }; /* extends */
     atomic {
       cas[O] = NUMBER(cas[O] + 1);
       seen = item[O];
       if
#ifdef EXTEND_ALONE
       :: lease[i] != NO -> lease[i] = asked[i]
#else
       :: lease[i] != NO && GRANTS(seen) -> lease[i] = asked[i]
#endif
       :: else -> skip /* it ends as it was */
       fi
     }
  :: skip
  fi;
release:
  atomic {
    lease[i] = NO;
    leave(O);
    leave(N);
    if :: skip :: goto again fi
  };
finished:
  atomic {
    lease[i] = NO; asked[i] = NO; seen = 0; seen_number = 0; seen_floor = 0; attempts = 0;
    got = false; with_new = false
  }
}

active proctype mover() {
  byte s, its_floor, before, written[2], rounds;
  atomic {
#ifdef TOKENS
    number[O] = 1; number[N] = 1; cas[N] = 3; /* each server counts for itself */
    if :: number[O] = MOST :: number[N] = MOST fi;
#endif
    item[O] = OLD; item[N] = OLD; begun = true
  };

begin:
  atomic {
    if
    :: rounds == ROUNDS -> goto stopped
    :: rounds < ROUNDS -> rounds++
    fi;
    its_floor = NUMBER(HIGHER(HIGHER(number[O], number[N]), HIGHER(floor[O], floor[N])) + 1);
#ifdef TOKENS
    /* A lost number can't be read. The time is above all that were made of it: they begin with MOST. */
    if
    :: !CONFIRMED(item[O]) || !CONFIRMED(item[N]) -> its_floor = HIGHER(its_floor, MOST + 1)
    :: else -> skip
    fi;
#endif
    before = 0;
    if
    :: item[O] == NEW || item[N] == NEW -> goto finish
    :: else -> skip
    fi
  };
#ifdef TOKENS
#ifndef NO_RAISE
  for (s : 0 .. 1) {
    atomic {
      if
      :: CONFIRMED(item[s]) && number[s] < its_floor - 1 -> number[s] = its_floor - 1
      :: else -> skip
      fi
    }
  }
#endif
#endif
  if :: s = N :: s = O fi; /* in either order */
write:
  atomic {
    if
    :: item[s] == NONE -> id[s]++; number[s] = its_floor
    :: item[s] == MAYBE -> number[s] = its_floor
    :: CONFIRMED(item[s]) ->
       if
       :: its_floor > 0 && number[s] >= its_floor -> goto begin
       :: item[s] == NEW -> goto begin
       :: else -> skip
       fi
    fi;
    item[s] = BOTH; floor[s] = its_floor; written[s] = id[s];
    s = 1 - s; before++;
    if
    :: goto stopped
    :: before < 2 -> goto write
    :: before == 2 -> before = 0
    fi
  };
#ifndef NO_WAIT
  atomic {
    for (s : 0 .. CLIENTS - 1) {
      if :: lease[s] == YOUNG -> lease[s] = BEFORE :: else -> skip fi;
      if :: asked[s] == YOUNG -> asked[s] = BEFORE :: else -> skip fi
    };
    s = 0
  };
  atomic {
    for (s : 0 .. CLIENTS - 1) {
      if :: lease[s] == BEFORE -> lease[s] = NO :: else -> skip fi;
      if :: asked[s] == BEFORE -> asked[s] = NO :: else -> skip fi
    };
    s = 0
  };
#endif
#ifndef NO_CHECK
  for (s : 0 .. 1) {
    if
    :: item[s] == BOTH && id[s] == written[s] -> skip
    :: else -> goto begin
    fi
  }
#endif
finish:
  if :: s = N :: s = O fi;
finish_one:
  atomic {
    if
    :: item[s] == NONE -> id[s]++; number[s] = NUMBER(its_floor + 1)
    :: else -> skip
    fi;
    number[s] = HIGHER(number[s], HIGHER(floor[s], its_floor)); item[s] = NEW; floor[s] = 0;
    s = 1 - s; before++;
    if
    :: goto stopped
    :: before < 2 -> goto finish_one
    :: before == 2 -> skip
    fi
  };
stopped:
  atomic { s = 0; its_floor = 0; before = 0; written[0] = 0; written[1] = 0; rounds = 0 }
}

active proctype loss() {
  byte left = LOSSES;
  begun;
  do
  :: atomic { left > 0 -> MAKE(O, NONE, 0, 0); left-- }
  :: atomic { left > 0 -> MAKE(N, NONE, 0, 0); left-- }
  :: atomic { left > 0 -> left = 0 }
  :: left == 0 -> break
  od
}
