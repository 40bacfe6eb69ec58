/* Server metadata during a server list change (src/PROTOCOL.md, "Rules of server list changes"), checked
 * exhaustively by Spin (run.sh).
 *
 * The model covers the metadata of each server, how lost metadata is recreated, and a coordinator that may stop at
 * any step. A record is only held or free here, because places.pml has the queues and datagrams.
 *
 * There is one key, whose home server is o under OLD and n under NEW. Both servers are in both lists. CLIENTS clients
 * start with either list, and make at most ATTEMPTS attempts. Up to LOSSES times, a server loses its metadata but
 * not its records, so leases continue. Only the coordinator crashes, and every holder releases. Time passes only
 * while the coordinator waits, after which all earlier leases have expired. Each step is one request, together with
 * what the client concludes from its response.
 *
 * Assertions check that leases never overlap and, with TOKENS, that tokens increase.
 *
 * Each variant omits a rule of the specification, and Spin finds the error:
 *   NO_WAIT       C1  The coordinator does not wait.
 *   NO_CHECK      C1  The coordinator does not check that the metadata is still what it wrote.
 *   EXTEND_ALONE  C4  A holder of o alone that reads OLD>NEW renews without acquiring n.
 *   NO_LOOK       S3  Lost metadata is recreated from the client's list, without reading the other server.
 *   ONE_LOOK      S3  Recreated metadata is confirmed without a second read (with two losses).
 *   UNCONFIRMED   S3  A lock is granted under unconfirmed metadata.
 *   TOKEN_FROM_O  C7  A client that holds both servers takes its token from o (with TOKENS and no losses).
 *   NO_FLOOR      C7  A token from n uses n's fencing epoch and ignores FLOOR (with TOKENS and no losses).
 *
 * With NO_RAISE, the coordinator does not raise the fencing epochs in step 1. An error would need TOKENS and a loss,
 * but no search has found one.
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
#define ROUNDS 2 /* of the coordinator, which starts over if it finds another client's write */
#endif
#define O 0
#define N 1

#define NONE 0
#define MAYBE 1 /* unconfirmed metadata, with the list that its creator has read */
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

/* NUMBER is a fencing epoch. Without TOKENS, all epochs stay 0. */
#ifdef TOKENS
#define NUMBER(value) (value)
/* A client that recreates metadata remembers no epoch here, so a lost epoch must not be much higher. */
#define MOST (LOSSES > 0 -> 2 : 3)
#else
#define NUMBER(value) 0
#endif

byte item[2], number[2], floor[2], id[2]; /* the metadata: its list, EPOCH, FLOOR and SERVER_ID */
byte holder[2]; /* client + 1 */
byte cas[2];
/* The age of a lease, or of the request for one: NO if there is none or it has expired, BEFORE if it started
 * before the coordinator began to wait, and otherwise YOUNG. */
#define NO 0
#define BEFORE 1
#define YOUNG 2
byte lease[CLIENTS], asked[CLIENTS];
byte top_number, top_cas; /* the highest token: its fencing epoch and CAS id */
bool begun;

#define MAKE(s, state, its_number, its_floor) \
  item[s] = (state); number[s] = NUMBER(its_number); floor[s] = NUMBER(its_floor)

/* take() adds the record, and see() reads the metadata from the same response. */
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

/* Recreates or confirms the metadata on `s`. The other server is 1 - s. */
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

  /* The client acquires n while it holds o. */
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
    :: seen == OLD -> /* the lists differ */
       if :: got -> holder[N] = 0 :: else -> skip fi;
       goto finished
    :: seen == BOTH -> /* it must acquire o first */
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
  :: atomic { lease[i] != NO -> asked[i] = YOUNG }; /* renews */
     atomic {
       cas[O] = NUMBER(cas[O] + 1);
       seen = item[O];
       if
#ifdef EXTEND_ALONE
       :: lease[i] != NO -> lease[i] = asked[i]
#else
       :: lease[i] != NO && GRANTS(seen) -> lease[i] = asked[i]
#endif
       :: else -> skip /* the lease keeps its old end */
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

/* The coordinator. */
active proctype mover() {
  byte s, its_floor, before, written[2], rounds;
  atomic {
#ifdef TOKENS
    number[O] = 1; number[N] = 1; cas[N] = 3; /* each server has its own CAS ids */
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
    /* A lost epoch cannot be read. The clock exceeds all epochs that were derived from it, which are at most MOST. */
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
