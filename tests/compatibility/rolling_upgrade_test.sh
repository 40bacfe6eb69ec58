#!/usr/bin/env bash
# rolling_upgrade_test.sh ACTOR COMPILER RELEASE: checks that clients of the commit RELEASE ("old") and of this checkout ("new")
# can share locks and fence tables. ACTOR is rolling_actor.cpp, built with this checkout. Run it through with_three_servers.sh.
set -euo pipefail
ln -s "$(realpath "$1")" "$WORK/new"
compiler=$2
release=$3
cd "$(dirname "$0")/../.."

fail() { echo "$*" >&2; exit 1; }

# wait_for PID...: waits for all of the processes, and fails if any of them failed.
wait_for() {
  local pid status=0
  for pid in "$@"; do wait "$pid" || status=1; done
  return $status
}

build_old_actor() {
  local flags
  mkdir "$WORK/released"
  git archive "$release" include | tar -x -C "$WORK/released"
  echo '#include <memcachedlock/implementation.hpp>' >"$WORK/library.cpp"
  read -ra flags < <(pkg-config --cflags --libs libmemcached fmt openssl sqlite3)
  "$compiler" -std=c++23 -O0 -w -pthread -I"$WORK/released/include" "$WORK/library.cpp" \
    tests/compatibility/rolling_actor.cpp "${flags[@]}" -ldl -o "$WORK/old"
}

# check_contention KIND: two processes of each version increment a counter under one lock.
check_contention() {
  local counter=$WORK/$1.counter pids=() version value increments
  echo "0 0 0 none" >"$counter"
  for version in old new old new; do
    "$WORK/$version" contend "$WORK/$1.db" "$1" "$counter" $version >>"$WORK/$1.increments" &
    pids+=($!)
  done
  wait_for "${pids[@]}" || fail "$1 lock: a client failed"
  read -r value _ <"$counter"
  increments=$(awk '{ sum += $1 } END { print sum }' "$WORK/$1.increments")
  ((value == increments)) || fail "$1 lock: the counter is $value after $increments increments"
  echo "$1 lock: $value increments"
}

# send_until COMMAND CONDITION: repeats a memcached command until a line of its response satisfies the Perl expression.
send_until() {
  perl -MIO::Socket::UNIX -e '
    my ($command, $condition) = @ARGV;
    for (1 .. 600) {
      if (my $server = IO::Socket::UNIX->new($ENV{MEMCACHEDLOCK_SERVERS})) {
        print $server "$command\r\nquit\r\n";
        exit if grep { eval $condition } <$server>;
      }
      select undef, undef, undef, 0.1;
    }
    die "no response to \"$command\" satisfied $condition\n";
  ' "$@"
}

export MEMCACHEDLOCK_RESTART_WINDOW=1500ms
start_server() {
  memcached -u root -U 0 -p 0 -t 1 -s "$MEMCACHEDLOCK_SERVERS" &
  server=$!
  send_until version /^VERSION/
}

stop_server() {
  kill -KILL "$server"
  wait "$server" 2>/dev/null || true
}

# check_tokens VERSION FAULT VERSION FAULT VERSION: runs the steps on a server of their own. Each client is a new process,
# because a running client would remember the highest fencing epoch.
check_tokens() (
  IFS=-
  MEMCACHEDLOCK_SERVERS="$WORK/$*.sock"
  unset IFS
  trap stop_server EXIT
  start_server
  last_epoch=0 last_sequence=0
  for step in "$@"; do
    case $step in
      restart) stop_server; start_server ;;
      flush) send_until flush_all /^OK/ ;;
      lose_metadata) send_until 'delete memcachedlock:^server' /^DELETED/ ;;
      old | new)
        # A new epoch is derived from the server's clock, so it is certain to be higher only in a later second.
        send_until stats "/^STAT time (\\d+)/ && \$1 > $((last_epoch / 1000000000))"
        token=$("$WORK/$step" token) || fail "$*: a client failed"
        read -r epoch sequence <<<"$token"
        ((epoch > last_epoch || (epoch == last_epoch && sequence > last_sequence))) ||
          fail "$*: the token ($epoch, $sequence) follows ($last_epoch, $last_sequence)"
        last_epoch=$epoch last_sequence=$sequence
        ;;
    esac
  done
)

# check_fence VERSION OTHER_VERSION KEY
check_fence() {
  local first=$1 second=$2 key=$3 database=$WORK/$1-$2.db above_any_lease=9000000000000000000
  # expect RESULT VERSION EPOCH
  expect() {
    local result
    result=$("$WORK/$2" fence "$database" "$key" "$3")
    [ "$result" = "$1" ] || fail "line ${BASH_LINENO[0]}: the $2 version $result the token $3 of the key $key"
  }

  expect accepted "$first" 5
  expect rejected "$second" 4
  expect accepted "$second" 5
  expect accepted "$second" 6
  expect rejected "$first" 5

  expect accepted "$first" lease
  expect accepted "$second" lease
  expect rejected "$first" 7
  expect accepted "$first" $above_any_lease
  expect rejected "$second" lease

  "$WORK/$second" reset "$database" "$key"
  expect accepted "$first" 2
  expect rejected "$second" 1
}

git cat-file -e "$release" 2>/dev/null || { echo "skipped: this checkout lacks commit $release"; exit 77; }
build_old_actor

for kind in plain multi-key majority; do check_contention $kind; done

for key in account 'größe:日本'; do
  check_fence old new "$key"
  check_fence new old "$key"
done
echo "both versions share a fence table"

# The orders run concurrently, because each of their clients waits for the restart pause.
pids=()
for order in {old,new}\ {restart,flush,lose_metadata}\ {old,new}\ {restart,flush,lose_metadata}\ {old,new}; do
  read -ra steps <<<"$order"
  check_tokens "${steps[@]}" &
  pids+=($!)
done
wait_for "${pids[@]}"
echo "fencing tokens increased in all ${#pids[@]} orders"
