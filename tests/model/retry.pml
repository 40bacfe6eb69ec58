/* An acquire whose connection breaks while it creates its entry (src/PROTOCOL.md, "Rules of the record").
 *
 * The client A acquires one key, with an `add` that may follow an `append`. Up to RETRIES times, its connection
 * breaks, and the `add` is executed at any later time. A's entry can be removed whenever A is not relying on it,
 * because A may stall for longer than its lease or its confirmation grace. The `!` that removes it can be duplicated
 * and delayed. The model keeps only the first entry of the record.
 *
 * Assertions check that a `!` does not remove a holder within its lease, and that a holder notices a `break`.
 *
 * With BREAKS, an operator removes the entries instead of the waiters.
 *
 * Each variant omits a rule of the specification, and Spin finds the error:
 *   RESEND      R2  The retry sends the `add` again.
 *   KEEP_ENTRY  R2  After an `append` and an `add`, A keeps the entry that the retry finds.
 */

#define RETRIES 2
#define WRITES 4

byte id, count;     /* the entry in the record; id 0: there is no record */
byte me = 1;        /* A's acquisition id */
bool is_delayed[RETRIES + WRITES + 2]; /* by id: an `add` is still in flight */
byte late_id, late_count;              /* a `!` that is still in flight */
bool is_holding, was_broken; /* was_broken: by an operator, while A was holding */

inline add(new_id) {
  if
  :: id == 0 -> id = new_id; count = 0
  :: else -> skip
  fi
}

active proctype client() {
  byte retries, writes;
  bool has_appended, is_present;

join:
  has_appended = false;
  if
  :: atomic { add(me); is_present = id == me }
  :: retries < RETRIES -> atomic { /* the connection breaks */
       retries++;
       is_delayed[me] = true;
       if
       :: add(me); has_appended = true /* an `append` stores the entry too */
       :: skip
       fi
     }
     atomic { /* the retry */
#ifdef RESEND
       add(me);
#endif
       is_present = id == me
     }
#ifndef KEEP_ENTRY
     if
     :: has_appended && is_present -> atomic { id = (id == me -> 0 : id); is_present = false }
     :: else -> skip
     fi
#endif
  fi;

  /* A writes to its entry, and either starts working on the response or stalls and writes again. */
  do
  :: writes == WRITES -> goto done
  :: writes < WRITES && !is_present -> writes++; me++; goto join
  :: writes < WRITES && is_present -> atomic {
       writes++;
       if
       :: id == me -> count++
       :: else -> is_present = false
       fi;
       if
       :: is_present -> is_holding = true; break
       :: skip
       fi
     }
  od;

  atomic { /* the release */
    assert(!was_broken || id != me);
    is_holding = false
  }
done:
  skip
}

active proctype others() {
  byte old_id;
end:
  do
  :: atomic { /* a delayed `add` arrives */
       select(old_id : 1 .. me);
       if
       :: is_delayed[old_id] -> is_delayed[old_id] = false; add(old_id)
       :: else -> skip
       fi;
       old_id = 0
     }
#ifdef BREAKS
  :: d_step { id != 0 -> was_broken = was_broken || (is_holding && id == me); id = 0 }
#else
  :: d_step { id != 0 && !(is_holding && id == me) -> /* two waiters remove an expired entry */
       late_id = id; late_count = count; id = 0
     }
  :: d_step { id != 0 && id == late_id && count == late_count -> /* the second `!` arrives */
       assert(!(is_holding && id == me));
       id = 0
     }
#endif
  od
}
