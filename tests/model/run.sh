#!/usr/bin/env bash
# run.sh [--short | --full]: checks the models. The protocol must pass, and each variant that omits a
# rule must fail. --short skips the searches with more than ten million states. --full adds attempts and
# faults, which takes minutes and 10 GB. Needs spin and cc.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
model=lock.pml
kind=${1:-}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# Compressed states need half the memory, but more time. The short searches need 2 GB without.
storage=$([ "$kind" = --short ] && echo -UCOLLAPSE || echo -DCOLLAPSE)

# check FLAGS...: prints the number of errors that Spin finds, and fails if the search is not exhaustive.
check() {
  local live=()
  [[ " $* " == *" -DLIVE "* ]] && live=(-a -f)
  spin -a "$@" "$here/$model" >spin.log 2>&1 || return 2
  cc "$optimisation" -DMEMLIM=12000 -DVECTORSZ=2048 "$storage" \
    "$([ ${#live[@]} -gt 0 ] && echo -DNFAIR=4 || echo -DSAFETY)" -w -o pan pan.c
  ./pan -m6000000 "${live[@]}" >pan.log 2>&1 || true
  if grep -qE 'max search depth too small|out of memory|aborted \(memory|MEMLIM bound' pan.log; then
    return 2
  fi
  grep -oE 'errors: [0-9]+' pan.log | grep -oE '[0-9]+'
}

# One search runs per core, except with --full, where the memory suffices for only one.
most=$([ "$kind" = --full ] && echo 1 || nproc)
number=0

# expect right|wrong NAME FLAGS...: runs a search in the background, in a directory that finish() reads.
expect() {
  number=$((number + 1))
  while [ "$(jobs -rp | wc -l)" -ge "$most" ]; do wait -n || true; done
  mkdir "$work/$number"
  (cd "$work/$number" && judge "$@" >verdict 2>&1 && touch well) &
}

judge() {
  local wanted=$1 name=$2 errors states
  shift 2
  # A search that fails ends early, so it takes less time than the optimizer would.
  optimisation=$([ "$wanted" = wrong ] && [ "$kind" = --short ] && echo -O0 || echo -O1)
  errors=$(check "$@") || { cat spin.log pan.log; return 2; }
  states=$(grep -oE '^ *[0-9.e+]+ states, stored' pan.log | grep -oE '[0-9.e+]+' | head -1)
  if { [ "$wanted" = right ] && [ "$errors" -eq 0 ]; } ||
    { [ "$wanted" = wrong ] && [ "$errors" -gt 0 ]; }; then
    printf '%-44s %s, as it must (%s states)\n' "$name" \
      "$([ "$errors" -eq 0 ] && echo passes || echo fails)" "$states"
  else
    printf '%-44s %s errors: NOT as it must\n' "$name" "$errors"
    return 1
  fi
}

# Like expect, but skipped with --short.
expect_long() { [ "$kind" = --short ] || expect "$@"; }

# Prints the verdicts in order, and fails unless all are as expected.
finish() {
  local at status=0
  wait
  for at in $(seq "$number"); do
    cat "$work/$at/verdict"
    [ -e "$work/$at/well" ] || status=1
  done
  return $status
}

expect_long right "2 clients, 2 attempts, 1 fault" -DFAULTS=1
expect right "2 clients, 1 attempt, 2 faults" -DATTEMPTS=1
expect_long right "3 clients, 1 attempt, no fault" -DCLIENTS=3 -DATTEMPTS=1 -DFAULTS=0
expect right "2 clients, 1 attempt, 2 faults, suspension" -DSTOPS -DATTEMPTS=1
if [ "$kind" = --full ]; then
  expect right "2 clients, 2 attempts, 2 faults"
  expect right "3 clients, 1 attempt, 1 fault" -DCLIENTS=3 -DATTEMPTS=1 -DFAULTS=1
fi
expect right "liveness, 2 clients, 2 faults" -DLIVE
expect right "liveness, leases never expire" -DLIVE -DENDLESS
for variant in PLAIN_DELETE GET_THEN_ADD SHORT_TTL FROM_REPLY NO_GUARD NO_CHECK NO_EPOCH STALE_CAS \
  NO_FENCING LATE_ENTRY; do
  expect wrong "$variant" -D$variant
done
expect wrong "RELATIVE_TTL" -DSTOPS -DRELATIVE_TTL -DFAULTS=1
for variant in NO_CLEANUP NO_LOOK; do expect wrong "$variant" -DLIVE -DENDLESS -D$variant; done

model=log.pml
small="-DRENEWALS=0 -DREWRITES=0"
three="-DCLIENTS=3 -DFAULTS=0 -DLEASE=3 -DGRACE=2"
late="-DLATE_REFRESH -DFAULTS=0 -DREWRITES=0"
twice="-DATTEMPTS=2 -DFAULTS=0"
expect right "log: 2 clients, 1 fault" -DFAULTS=1
# shellcheck disable=SC2086  # several flags each
{
  expect_long right "log: 2 clients, 2 attempts" $twice -DREWRITES=0
  expect_long right "log: a restart" -DRESTARTS
  expect_long right "log: waiters have an END too" -DGHOSTS_GO
  expect right "log: a waiter's refresh arrives late" $late -DONE_WAITER
  expect right "log: a confirmation on a release hint" -DGHOSTS_GO -DFAULTS=0
  expect wrong "log: EARLY_CONFIRM" -DEARLY_CONFIRM -DGHOSTS_GO $twice -DREWRITES=0
  expect_long right "log: late refreshes, 2 full clients" $late
  expect right "log: waiters are presumed dead" -DSILENT -DFAULTS=0
  expect right "log: liveness" -DLIVE -DFAULTS=1 $small -DLEASE=3 -DGRACE=2
  if [ "$kind" = --full ]; then
    expect right "log: 2 clients, 2 faults" -DFAULTS=2
    expect right "log: a reader and a writer" -DM0=S
    expect right "log: 3 clients" $three $small
    expect right "log: 3 clients, 2 slots" $three $small -DM0=L -DM1=L -DM2=L
  fi
  expect right "log: a reader and a writer, no fault" -DM0=S -DFAULTS=0
  expect right "log: a reader and a writer, 1 fault" -DM0=S -DFAULTS=1 -DRENEWALS=0
  expect_long wrong "log: PASS" -DPASS $three $small -DM0=S -DM2=S
  expect wrong "log: END_BACK" -DEND_BACK -DRENEWALS=2
  for variant in ENTRY_TOKEN BEYOND_EXPIRY; do expect wrong "log: $variant" -D$variant -DFAULTS=0; done
  for variant in FROM_MESSAGE FROM_POLL MINUS_FOR_BANG GIVEN_UP ALL_PLUS ALL_ASK BELIEVE_END; do
    expect wrong "log: $variant" -D$variant $twice
  done
  for variant in BEYOND_END UNACKED_POLL UNACKED_NOTICE ANY_END; do
    expect wrong "log: $variant" -D$variant $late -DONE_WAITER
  done
  expect_long wrong "log: FORGET_COUNT" -DFORGET_COUNT $twice
  expect wrong "log: BY_WORD" -DSILENT -DBY_WORD $twice
  for variant in ANY_TOKEN SAME_ID; do expect wrong "log: $variant" -D$variant $twice $small; done
  expect wrong "log: OTHER_LINE" -DOTHER_LINE -DRESTARTS
  expect wrong "log: SEEN_FROM_SENT" -DSEEN_FROM_SENT $three $small
  expect wrong "log: NO_LOOK" -DNO_LOOK -DLIVE -DFAULTS=0 -DLEASE=4 -DGRACE=3
}

model=retry.pml
expect right "retry: 2 delayed adds, a late removal"
expect right "retry: 2 delayed adds, a break" -DBREAKS
for variant in RESEND KEEP_ENTRY; do
  expect wrong "retry: $variant" -D$variant
  expect wrong "retry: $variant, a break" -D$variant -DBREAKS
done

model=watch.pml
expect right "watch: 3 writes, 1 unacknowledged, a flush"
expect_long right "watch: 3 writes, 2 unacknowledged, a flush" -DLATE=2
for variant in ANY_ENTRY LAST_WORD NO_READ_BACK TRUST_ZERO WRITE_ONCE NO_FIRST_READ READ_ONCE; do
  expect wrong "watch: $variant" -D$variant -DFLUSHES=0
done
expect wrong "watch: SAME_COUNT" -DSAME_COUNT

model=growth.pml
expect right "growth: a provisional lease"
expect right "growth: an exposed lease" -DVISIBLE
expect right "growth: a fail-closed waiter" -DSTRICT
expect right "growth: ops in place of rewrites" -DCROWDED
expect_long right "growth: 2 unacknowledged writes" -DLATE=2
# REACH omits no rule. Its error is a run which shows that the model gets this far.
expect wrong "growth: never resumed and then exposed" -DREACH
for variant in GROW_BY_WORD NO_LIMIT NO_RESUME SHORT_ITEM RESUME_BY_ADD BLIND_RELEASE NO_EXTEND \
  REVEAL_FIRST KEEP_GROWING; do
  expect wrong "growth: $variant" -D$variant
done
expect wrong "growth: RESUME_SEEN" -DVISIBLE -DRESUME_SEEN
expect wrong "growth: NO_CONFIRM" -DSTRICT -DNO_CONFIRM

model=reuse.pml
expect right "reuse: 4 calls, 1 unacknowledged renewal"
for variant in SEEN FRESH_LEASE FRESH_GRACE AS_CONFIRMED NO_EXTEND LATE_RELEASE UNANSWERED \
  NO_LIMIT ALWAYS_ANEW; do
  expect wrong "reuse: $variant" -D$variant
done

model=direct.pml
expect right "direct: 3 clients, a server list change" -DMOVE
expect right "direct: 3 clients, a new fencing epoch" -DEPOCH
expect wrong "direct: OLD_METADATA" -DMOVE -DOLD_METADATA
expect wrong "direct: ANY_EPOCH" -DEPOCH -DANY_EPOCH
for variant in ANY_SENDER FROM_WAITER BEFORE_END NOT_ALONE GIVEN_UP FROM_MESSAGE FROM_POLL \
  KEEP_AHEAD EARLY_TOKEN; do
  expect wrong "direct: $variant" -D$variant
done

model=restart.pml
expect right "restart: a reclaim within the pause" -DPROMPT
expect right "restart: a reclaim that may be late"
expect right "restart: a client with a restart guard" -DGUARDED
expect right "restart: a new client, a late reclaim" -DNEW_CLIENT
expect right "restart: a standby" -DPROMPT -DNEW_CLIENT -DSTANDBY
expect wrong "restart: TRUST_UPTIME" -DPROMPT -DNEW_CLIENT -DSTANDBY -DTRUST_UPTIME
expect wrong "restart: SHORT_OPENS" -DGUARDED -DSHORT_OPENS
for variant in ONLY_PAUSE RAW_UPTIME IGNORE_FLUSH TRUST_MEMO; do
  expect wrong "restart: $variant" -DNEW_CLIENT -D$variant
done
for variant in NO_PAUSE ZLOCK_SKIPS FROM_START ANY_MEMO; do expect wrong "restart: $variant" -DPROMPT -D$variant; done
for variant in NO_MEMO MEMO_FIRST RENEW_IF_SILENT; do expect wrong "restart: $variant" -D$variant; done

model=epoch.pml
expect right "epoch: restarts and flushes at any time"
for variant in NO_PAUSE SHORT_PAUSE; do expect wrong "epoch: $variant" -D$variant; done

model=places.pml
expect right "places: 2 clients, a change that may stop" -DCLIENTS=2
for variant in NO_WAIT READ_FIRST EXTEND_ALONE TOKEN_FROM_O NO_ITEM BLIND_POLL NO_PLACE; do
  expect wrong "places: $variant" -DCLIENTS=2 -D$variant
done

model=servers.pml
expect right "servers: mutual exclusion, metadata lost"
expect_long right "servers: tokens, metadata lost" -DTOKENS -DATTEMPTS=1
for variant in NO_WAIT NO_CHECK EXTEND_ALONE NO_LOOK UNCONFIRMED; do
  expect wrong "servers: $variant" -D$variant
done
expect wrong "servers: ONE_LOOK" -DONE_LOOK -DLOSSES=2
for variant in NO_FLOOR TOKEN_FROM_O; do
  expect wrong "servers: $variant" -D$variant -DTOKENS -DLOSSES=0
done

model=majority.pml
expect right "majority: 2 clients, a restart"
expect_long right "majority: 2 clients, 2 attempts, a restart" -DTRIES=2
expect_long right "majority: 3 clients" -DCLIENTS=3 -DRESTARTS=0
expect_long right "majority: a store, a restart" -DSTORE
expect_long right "majority: a rolling restart, 2 others" -DKEEPS -DCLIENTS=3
expect right "majority: liveness, one server down" -DLIVE -DCLIENTS=3
for variant in NO_GUARD COUNT_AT_ONCE BY_ITSELF EVER; do
  expect wrong "majority: $variant" -D$variant
done
expect wrong "majority: LATE_TOKENS" -DSTORE -DRESTARTS=0 -DLATE_TOKENS
expect_long wrong "majority: FRESH_TOKENS" -DSTORE -DRESTARTS=0 -DFRESH_TOKENS
expect wrong "majority: AS_A_STRANGER" -DKEEPS -DAS_A_STRANGER
expect wrong "majority: ANY_ORDER" -DLIVE -DANY_ORDER

model=majority_set.pml
expect right "majority set: 2 clients, a lease expires"
expect_long right "majority set: 2 clients, 3 leases expire" -DFAULTS=3
expect right "majority set: liveness, one server down" -DLIVE
expect_long right "majority set: liveness of 3, one server down" -DLIVE -DCLIENTS=3
expect_long right "majority set: across zones, 2 others" -DLIVE -DZONES -DCLIENTS=3
expect right "majority set: liveness across zones" -DLIVE -DZONES
expect right "majority set: different servers skipped" -DLAGGING -DKEYS=1
expect right "majority set: liveness, servers skipped" -DLIVE -DLAGGING -DFAULTS=0
expect right "majority set: zones, servers skipped" -DLIVE -DZONES -DLAGGING -DKEYS=1
expect right "majority set: one of 3 tries wins" -DNO_WAIT -DLAGGING -DKEYS=1 -DCLIENTS=3 -DFAULTS=0
expect right "majority set: entries are written early" -DEARLY
expect right "majority set: liveness, early entries" -DLIVE -DEARLY -DFAULTS=0
expect wrong "majority set: KEEP_EARLY" -DLIVE -DEARLY -DFAULTS=0 -DKEEP_EARLY
for variant in IGNORE_LOSS COUNT_GIVEN_BACK; do
  expect_long wrong "majority set: $variant" -D$variant
done
expect wrong "majority set: ANY_KEY_ORDER" -DLIVE -DFAULTS=0 -DANY_KEY_ORDER
expect wrong "majority set: DROP_GRANT" -DLIVE -DZONES -DFAULTS=0 -DDROP_GRANT
expect_long wrong "majority set: WAIT_BACKWARDS" -DLIVE -DKEYS=1 -DCLIENTS=3 -DWAIT_BACKWARDS
finish
