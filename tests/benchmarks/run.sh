#!/usr/bin/env bash
# run.sh [ROUNDS [MILLISECONDS]]: installs what is needed (as root, on Debian 12), builds in release
# mode, starts the peers privately and runs all benchmarks, the contended ones for that many rounds. Prints
# the figures of examples/guide/performance.md, writes JSON to build/benchmarks, and the charts beside that page.
# run.sh --hot-key [ROUNDS [MILLISECONDS]]: builds and runs only hot_key_benchmark, which needs root.
# --lock-kinds, --quorum and --recovery do the same for the benchmarks of those names.
# run.sh --brief: checks in seconds that each benchmark runs to its end, with the programs that
# `tests/run.sh --all` has built in build/release. Installs, builds and keeps nothing, and judges no figure.
set -euo pipefail
cd "$(dirname "$0")/../.."
source tests/support/need.sh
source tests/benchmarks/chart.sh

brief=false
if [ "${1:-}" = --brief ]; then
  brief=true
  build=build/release
else
  build=build/benchmarks
  # shellcheck disable=SC2086  # words
  need $build_packages memcached libgtest-dev redis-server libhiredis-dev postgresql \
    libpqxx-dev gnuplot-nox jq \
    nutcracker iproute2 openssl
  cmake -S . -B $build -G Ninja -DCMAKE_BUILD_TYPE=Release -DCMAKE_UNITY_BUILD=ON \
    -DMEMCACHEDLOCK_BUILD_BENCHMARKS=ON -DMEMCACHEDLOCK_BUILD_EXAMPLES=OFF >/dev/null
  if [[ ${1:-} == --@(hot-key|lock-kinds|quorum|recovery) ]]; then
    name=$(tr - _ <<<"${1#--}")_benchmark
    cmake --build $build --target "$name"
    exec "$build/tests/benchmarks/$name" "${@:2}"
  fi
  cmake --build $build --target uncontended_benchmark \
    quorum_benchmark recovery_benchmark threads_benchmark \
    hot_key_benchmark lock_kinds_benchmark burst_benchmark
fi
programs=$build/tests/benchmarks
skipped=77  # the exit status of a benchmark that lacks the privileges it needs

work=$(mktemp -d)
pids=()
finish() {
  [ ${#pids[@]} -eq 0 ] || kill "${pids[@]}" 2>/dev/null || true
  wait
  rm -rf "$work"
}
trap finish EXIT
chmod 755 "$work"
export TMPDIR=$work  # for what a failed benchmark leaves
eventually() {
  local tries
  for tries in $(seq 100); do
    "$@" >/dev/null 2>&1 && return
    sleep 0.1
  done
  echo "$* failed for too long ($tries tries)" >&2
  return 1
}
free_port() {
  perl -MIO::Socket::INET -e 'print IO::Socket::INET->new(Listen => 1, LocalAddr => "127.0.0.1")->sockport'
}

REDIS_PORT=$(free_port)
redis-server --bind 127.0.0.1 --port "$REDIS_PORT" --unixsocket "$work/redis" --save '' --appendonly no \
  >"$work/redis.log" &
pids+=($!)
export REDIS_PORT

# PostgreSQL refuses to run as root.
bin=$(pg_config --bindir 2>/dev/null || echo /usr/lib/postgresql/15/bin)
as=()
[ "$(id -u)" -ne 0 ] || as=(setpriv --reuid=postgres --regid=postgres --clear-groups)
mkdir "$work/postgres"
[ "$(id -u)" -ne 0 ] || chown postgres "$work/postgres"
"${as[@]}" "$bin/initdb" -D "$work/postgres/data" --no-sync -A trust -U benchmark >"$work/initdb.log"
"${as[@]}" "$bin/postgres" -D "$work/postgres/data" -k "$work/postgres" -c listen_addresses= \
  >"$work/postgres.log" 2>&1 &
pids+=($!)
export POSTGRES="host=$work/postgres user=benchmark dbname=postgres"

eventually redis-cli -s "$work/redis" ping
eventually "$bin/pg_isready" -h "$work/postgres"

if $brief; then
  export BRIEF=1
  declare -A names=()
  # start PROGRAM ARGUMENT...: in the background, because the benchmarks mostly wait.
  start() {
    timeout 120 "$@" >"$work/${1##*/}.log" 2>&1 &
    pids+=($!)
    names[$!]=${1##*/}
  }
  start $programs/quorum_benchmark 1 100
  start $programs/recovery_benchmark 1 100
  start $programs/threads_benchmark 1 20
  start $programs/hot_key_benchmark 1 20
  start $programs/lock_kinds_benchmark 1 20
  start $programs/burst_benchmark "$work/burst.json"
  start $programs/uncontended_benchmark
  status=0
  for pid in "${!names[@]}"; do
    result=0
    wait "$pid" || result=$?
    if [ $result = 0 ]; then
      echo "${names[$pid]} ran to its end"
    elif [ $result = $skipped ]; then
      cat "$work/${names[$pid]}.log"
    else
      echo "${names[$pid]} FAILED with status $result"
      cat "$work/${names[$pid]}.log"
      status=1
    fi
  done
  exit $status
fi

$programs/uncontended_benchmark
$programs/threads_benchmark
$programs/quorum_benchmark || [ $? = $skipped ]
$programs/recovery_benchmark || [ $? = $skipped ]
if $programs/hot_key_benchmark "$@" | tee "$work/hot_key.md"; then
  hot_key_chart examples/guide/hot_key.svg <"$work/hot_key.md"
else
  [ $? = $skipped ]
fi
$programs/lock_kinds_benchmark "$@" || [ $? = $skipped ]
burst=$build/burst.json
$programs/burst_benchmark $burst

# The shaded seconds are those of the burst in burst_benchmark.cpp.
chart $burst true .second median_ms logarithmic examples/guide/burst.svg \
  "Median latency, other rows (ms)" "Arrival time (s)" '
  set xtics 2
  set object rectangle from 2, graph 0 to 6, graph 1 behind fillcolor rgb grey \
    fillstyle transparent solid 0.15 noborder
  set label "burst" at 4, graph 0.05 center textcolor rgb grey
  set yrange [1:*]'
