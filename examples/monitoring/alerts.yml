# Alert rules for Prometheus, on what PrometheusObserver counts. `critical` means that data may be at risk.
#
# Some rules count a new series in full, because increase() misses what precedes the first scrape. A series that
# comes back unchanged within an hour is not new, so a failed scrape does not make old events count again.
#
# A single event keeps rate() above zero for its whole window, so a `for` must be longer than that window to ignore a
# lost packet. The two-minute windows need a scrape interval of at most one minute.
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
          summary: "Leases are lost under locks of scope \"{{ $labels.scope }}\""
          description: >-
            {{ $value | printf "%.0f" }} leases ended in 10 minutes while they were held: another
            holder may have worked at the same time. Take a longer timeout or `renew`, check fencing
            tokens in the store, and look with `memcachedlock doctor` whether memcached evicts or
            restarts.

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
          summary: "Writers of scope \"{{ $labels.scope }}\" have lost their ZLock"
          description: >-
            The store protects the data, but work may be done again. Look for slow calls, a pause of
            the process, or an outage of memcached.

      - alert: MemcachedlockProceedsUnlocked
        expr: >-
          sum by (scope) (rate(memcachedlock_acquisitions_total{outcome="unlocked"}[2m]))
          / sum by (scope) (rate(memcachedlock_acquisitions_total{outcome=~"acquired|unlocked"}[2m])) > 0.01
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: "Writers of scope \"{{ $labels.scope }}\" run without their lock"
          description: >-
            memcached is away, so writers go on and their store finds the conflicts. Nothing is lost,
            but work is done again until memcached is back.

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
          summary: "memcached {{ $labels.server }} does not answer"
          description: "See `memcachedlock doctor`."

      - alert: MemcachedlockLongWaits
        # Waits that have ended, and the oldest that has not: behind a holder that hangs, none ends.
        expr: >-
          histogram_quantile(0.99,
          sum by (scope, le) (rate(memcachedlock_wait_seconds_bucket[5m]))) > 5
          or max by (scope) (time() - (memcachedlock_waiting_since_seconds > 0)) > 5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Locks of scope \"{{ $labels.scope }}\" are waited for longer than 5 s"
          description: >-
            A holder hangs, the key is too coarse, or the work under it too long; `memcachedlock top`
            shows which.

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
          summary: "Clients do not agree about the servers, says {{ $labels.server }}"
          description: >-
            Some clients use another server list, and get no locks. The error names both lists;
            `memcachedlock servers show` tells which is in force.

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
          summary: "The lock library warns of {{ $labels.kind }}"
          description: "With a WarningObserver, the service's log names the key, and says what to do."
