/* Takes gcov's counters out of the static data that each simulated process has for itself. The byte
   keeps their section from being a part of .bss. */
SECTIONS { .gcov_counters : { BYTE(0) *(.bss.__gcov0.*) } } INSERT AFTER .data;
