/* Fencing epochs in a crash loop (src/PROTOCOL.md), checked exhaustively by Spin (run.sh).
 *
 * memcached is restarted or flushed at any time, always with the same process id. It reports whole seconds. Its
 * clock starts at its host's time rounded down, advances at least every 1.25 s, and leads by less than 1 s. A new
 * client derives the fencing epoch from that clock and from its own wall clock, which may show any time. A tick is
 * a quarter of a second.
 *
 * The assertion checks that the tokens of each cache generation have a higher fencing epoch than all earlier ones.
 *
 * Each variant omits a rule of the specification, and Spin finds the error:
 *   NO_PAUSE     T2  A token is issued as soon as the metadata exists.
 *   SHORT_PAUSE  T2  The restart pause lasts only 1.5 s.
 */

#define SECOND 4
#define LONGEST_TICK 5
#define END (10 * SECOND)
#if defined(NO_PAUSE)
#define PAUSE 0
#elif defined(SHORT_PAUSE)
#define PAUSE 6
#else
#define PAUSE 8
#endif

byte now = SECOND;  /* the time on the server's host */
byte clock = 1;     /* the second that the server reports */
byte unchanged;     /* ticks since it last advanced */
byte epoch;         /* twice the second plus the part from the client's clock, or 0 without metadata */
byte age;           /* of the metadata, up to PAUSE */
bool has_issued;    /* a token in this cache generation */
byte highest;       /* the fencing epoch of the last token */

inline erase() { epoch = 0; age = 0; has_issued = false }

init {
end:
  do
  :: d_step { now < END && unchanged < LONGEST_TICK ->
       now++;
       unchanged++;
       if :: epoch != 0 && age < PAUSE -> age++ :: else -> skip fi
     }
  :: d_step { clock * SECOND < now -> clock++; unchanged = 0 }
  :: d_step { erase(); clock = now / SECOND; unchanged = 0 } /* a restart */
  :: d_step { erase() } /* a flush */
  :: d_step { epoch == 0 -> epoch = 2 * clock }
  :: d_step { epoch == 0 -> epoch = 2 * clock + 1 }
  :: d_step { epoch != 0 && age == PAUSE && !has_issued ->
       assert(epoch > highest);
       highest = epoch;
       has_issued = true
     }
  od
}
