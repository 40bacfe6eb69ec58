# Prometheus alert rules based on the metrics of PrometheusObserver. `critical` means that data may be at risk.
#
# Some rules count a new series in full, because increase() misses what precedes the first scrape. A series that
# comes back unchanged within an hour is not new, so a failed scrape does not make old events count again.
#
# A single event keeps rate() above zero for its whole window, so a `for` must be longer than that window to ignore a
# lost packet. The two-minute windows need a scrape interval of at most one minute.
# If your application locks less than once per minute, lengthen the windows and `for` durations.
#
# The alerts for lock loss and different server lists fire on a single event. Alerts that a single
# lost packet could trigger are delayed by a few minutes.
#
# Make the alert for a lost ZLock critical if your store does not detect conflicts.
# MemcachedlockWaitTimeouts also counts failed try_lock() calls, so exclude the scopes in which those are normal.
# Even a planned restart under majority locks can fire MemcachedlockWarns for ten minutes.
groups:
  - name: memcachedlock
    rules:
      - alert: MemcachedlockLeasesLost
        expr: >-
          sum by (scope, lock) (
          (memcachedlock_lost_total{lock!="zlock"}
          unless memcachedlock_lost_total offset 10m
          unless memcachedlock_lost_total == last_over_time(memcachedlock_lost_total[1h] offset 10m))
          or increase(memcachedlock_lost_total{lock!="zlock"}[10m])) > 0
        labels:
          severity: critical
        annotations:
          summary: "Locks were lost in scope \"{{ $labels.scope }}\""
          description: >-
            Locks lost in the last 10 minutes: {{ $value | printf "%.0f" }}. Another holder may have
            run concurrently. Check for a paused process, an outage, or work that outlasts
            `max_hold` or a fixed lifetime, and verify fencing tokens in the store. Run
            `memcachedlock doctor` to check for evictions and restarts.

      - alert: MemcachedlockLeasesLost
        # The store behind a ZLock detects conflicts itself.
        expr: >-
          sum by (scope, lock) (
          (memcachedlock_lost_total{lock="zlock"}
          unless memcachedlock_lost_total offset 10m
          unless memcachedlock_lost_total == last_over_time(memcachedlock_lost_total[1h] offset 10m))
          or increase(memcachedlock_lost_total{lock="zlock"}[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "ZLocks were lost in scope \"{{ $labels.scope }}\""
          description: >-
            The store protects the data, but work may be retried. Check for slow calls, a paused
            process, or a memcached outage.

      - alert: MemcachedlockProceedsUnlocked
        expr: >-
          sum by (scope) (rate(memcachedlock_acquisitions_total{outcome="unlocked"}[2m]))
          / sum by (scope) (rate(memcachedlock_acquisitions_total{outcome=~"acquired|unlocked"}[2m])) > 0.01
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: "Writers in scope \"{{ $labels.scope }}\" are running unlocked"
          description: >-
            memcached is unavailable, so writers continue without locks and rely on the store to
            detect conflicts. No data is lost, but conflicting work is retried until memcached
            recovers.

      - alert: MemcachedlockUnavailable
        # Failures are ignored while they stay below 1% of the server's responses.
        expr: >-
          sum by (server) (rate(memcachedlock_unavailable_total[2m])) > 0
          unless sum by (server) (rate(memcachedlock_unavailable_total[2m]))
          < 0.01 * sum by (server) (rate(memcachedlock_round_trip_seconds_count[2m]))
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: "memcached {{ $labels.server }} is not responding or cannot store locks"
          description: "Run `memcachedlock doctor` to find the cause."

      - alert: MemcachedlockLongWaits
        # Also checks the oldest wait in progress, because no wait completes behind a hung holder.
        expr: >-
          histogram_quantile(0.99,
          sum by (scope, le) (rate(memcachedlock_wait_seconds_bucket[5m]))) > 5
          or max by (scope) (time() - (memcachedlock_waiting_since_seconds > 0)) > 5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Lock waits in scope \"{{ $labels.scope }}\" exceed 5 s"
          description: >-
            A holder is hung, the key is too coarse, or the critical section is too long. Run
            `memcachedlock top` to find out which.

      - alert: MemcachedlockWaitTimeouts
        # A short `max_wait` ends every wait before MemcachedlockLongWaits can fire. A failed try_lock() or try_call()
        # also counts as `timed_out`, so exclude the scopes in which you expect those to fail.
        expr: >-
          sum by (scope) (rate(memcachedlock_acquisitions_total{outcome="timed_out"}[2m]))
          / sum by (scope) (rate(memcachedlock_acquisitions_total[2m])) > 0.01
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: "More than 1% of lock acquisitions in scope \"{{ $labels.scope }}\" time out"
          description: "Run `memcachedlock top` to find the hot key or the hung holder."

      - alert: MemcachedlockServersDiffer
        expr: >-
          sum by (server) (
          (memcachedlock_servers_differ_total
          unless memcachedlock_servers_differ_total offset 10m
          unless memcachedlock_servers_differ_total == last_over_time(memcachedlock_servers_differ_total[1h] offset 10m))
          or increase(memcachedlock_servers_differ_total[10m])) > 0
        labels:
          severity: critical
        annotations:
          summary: "Clients have different server lists for {{ $labels.server }}"
          description: >-
            Clients with a different server list cannot acquire locks. Their error message names both
            lists, and `memcachedlock servers show` prints the current one.

      - alert: MemcachedlockWarns
        # `lost_lease` and `unlocked_run` have their own alerts. A lost packet can cause `outage`, `overloaded` and
        # `failing_worker`, so they must persist for four minutes. Other kinds fire at once, and so does a worker
        # that fails while memcached responds, because its function may throw on every run but run only rarely.
        expr: >-
          sum by (kind) (
          (memcachedlock_warnings_total{kind!~"lost_lease|unlocked_run|outage|overloaded|failing_worker"}
          unless memcachedlock_warnings_total offset 10m
          unless memcachedlock_warnings_total == last_over_time(memcachedlock_warnings_total[1h] offset 10m))
          or increase(memcachedlock_warnings_total{kind!~"lost_lease|unlocked_run|outage|overloaded|failing_worker"}[10m])) > 0
          or count_over_time(
          (sum by (kind) (rate(memcachedlock_warnings_total{kind=~"outage|overloaded|failing_worker"}[2m])) > 0)[4m:1m]) >= 4
          or sum by (kind) (increase(memcachedlock_warnings_total{kind="failing_worker"}[10m])
          unless on (job, instance) increase(memcachedlock_unavailable_total[15m]) > 0) > 0
        labels:
          severity: warning
        annotations:
          summary: "memcachedlock reported a warning of kind {{ $labels.kind }}"
          description: "If the application uses a WarningObserver, its log names the key and the remedy."
