# promtool test rules alerts_test.yml
rule_files: [../../examples/monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: 'memcachedlock_lost_total{scope="catalog", lock="rlock", instance="a"}'
        values: '0x9 1x20'
      - series: 'memcachedlock_lost_total{scope="quiet", lock="lock", instance="a"}'
        values: '0x30'
    alert_rule_test:
      - eval_time: 9m
        alertname: MemcachedlockLeasesLost
      - eval_time: 12m
        alertname: MemcachedlockLeasesLost
        exp_alerts:
          - exp_labels: {severity: critical, scope: catalog, lock: rlock}
            exp_annotations:
              summary: 'Locks were lost in scope "catalog"'
              description: >-
                Locks lost in the last 10 minutes: 1. Another holder may have run concurrently.
                Check for a paused process, an outage, or work that outlasts `max_hold` or a fixed
                lifetime, and verify fencing tokens in the store. Run `memcachedlock doctor` to
                check for evictions and restarts.
      - eval_time: 25m
        alertname: MemcachedlockLeasesLost

  - interval: 1m
    input_series:
      - series: 'memcachedlock_acquisitions_total{scope="catalog", lock="zlock", outcome="unlocked"}'
        values: '0x5 0+10x10 100x20'
      - series: 'memcachedlock_acquisitions_total{scope="catalog", lock="zlock", outcome="acquired"}'
        values: '0+100x40'
    alert_rule_test:
      - eval_time: 5m
        alertname: MemcachedlockProceedsUnlocked
      - eval_time: 12m
        alertname: MemcachedlockProceedsUnlocked
        exp_alerts:
          - exp_labels: {severity: warning, scope: catalog}
            exp_annotations:
              summary: 'Writers in scope "catalog" are running unlocked'
              description: >-
                memcached is unavailable, so writers continue without locks and rely on the store to
                detect conflicts. No data is lost, but conflicting work is retried until memcached
                recovers.
      - eval_time: 30m
        alertname: MemcachedlockProceedsUnlocked

  - interval: 1m
    input_series:
      - series: 'memcachedlock_unavailable_total{server="10.0.0.1:11211"}'
        values: '0x5 0+1x20'
    alert_rule_test:
      - eval_time: 5m
        alertname: MemcachedlockUnavailable
      - eval_time: 15m
        alertname: MemcachedlockUnavailable
        exp_alerts:
          - exp_labels: {severity: warning, server: '10.0.0.1:11211'}
            exp_annotations:
              summary: 'memcached 10.0.0.1:11211 is not responding or cannot store locks'
              description: 'Run `memcachedlock doctor` to find the cause.'

  - interval: 1m
    input_series:
      - series: 'memcachedlock_wait_seconds_bucket{scope="slow", lock="lock", le="5"}'
        values: '0+90x40'
      - series: 'memcachedlock_wait_seconds_bucket{scope="slow", lock="lock", le="10"}'
        values: '0+100x40'
      - series: 'memcachedlock_wait_seconds_bucket{scope="slow", lock="lock", le="+Inf"}'
        values: '0+100x40'
      - series: 'memcachedlock_wait_seconds_bucket{scope="fast", lock="lock", le="5"}'
        values: '0+100x40'
      - series: 'memcachedlock_wait_seconds_bucket{scope="fast", lock="lock", le="+Inf"}'
        values: '0+100x40'
    alert_rule_test:
      - eval_time: 5m
        alertname: MemcachedlockLongWaits
      - eval_time: 20m
        alertname: MemcachedlockLongWaits
        exp_alerts:
          - exp_labels: {severity: warning, scope: slow}
            exp_annotations:
              summary: 'Lock waits in scope "slow" exceed 5 s'
              description: >-
                A holder is hung, the key is too coarse, or the critical section is too long. Run
                `memcachedlock top` to find out which.

  - interval: 1m
    input_series:
      - series: 'memcachedlock_waiting_since_seconds{scope="hangs", lock="lock", instance="a"}'
        values: '0x2 170x40'
      - series: 'memcachedlock_waiting_since_seconds{scope="hangs", lock="lock", instance="b"}'
        values: '0x40'
    alert_rule_test:
      - eval_time: 12m
        alertname: MemcachedlockLongWaits
      - eval_time: 14m
        alertname: MemcachedlockLongWaits
        exp_alerts:
          - exp_labels: {severity: warning, scope: hangs}
            exp_annotations:
              summary: 'Lock waits in scope "hangs" exceed 5 s'
              description: >-
                A holder is hung, the key is too coarse, or the critical section is too long. Run
                `memcachedlock top` to find out which.

  - interval: 1m
    input_series:
      - series: 'memcachedlock_servers_differ_total{server="10.0.0.1:11211"}'
        values: '0x5 0+1x3 3x20'
    alert_rule_test:
      - eval_time: 5m
        alertname: MemcachedlockServersDiffer
      - eval_time: 8m
        alertname: MemcachedlockServersDiffer
        exp_alerts:
          - exp_labels: {severity: critical, server: '10.0.0.1:11211'}
            exp_annotations:
              summary: 'Clients have different server lists for 10.0.0.1:11211'
              description: >-
                Clients with a different server list cannot acquire locks. Their error message names
                both lists, and `memcachedlock servers show` prints the current one.
      - eval_time: 25m
        alertname: MemcachedlockServersDiffer

  # The events came before the first scrape of a process.
  - interval: 1m
    input_series:
      - series: 'memcachedlock_servers_differ_total{server="10.0.0.1:11211"}'
        values: '_x15 1x20'
      - series: 'memcachedlock_lost_total{scope="catalog", lock="zlock"}'
        values: '_x15 1x20'
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples: [{labels: '{}', value: 2}]
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: []

  - interval: 1m
    input_series:
      - series: 'memcachedlock_warnings_total{kind="deadlock"}'
        values: '0x15 2x20'
      - series: 'memcachedlock_warnings_total{kind="outage"}'
        values: '0x15 2x20'
    alert_rule_test:
      - eval_time: 15m
        alertname: MemcachedlockWarns
      - eval_time: 17m
        alertname: MemcachedlockWarns
        exp_alerts:
          - exp_labels: {severity: warning, kind: deadlock}
            exp_annotations:
              summary: 'memcachedlock reported a warning of kind deadlock'
              description: "If the application uses a WarningObserver, its log names the key and the remedy."
      - eval_time: 30m
        alertname: MemcachedlockWarns

  # A service's bad day. Each case lists all alerts that fire in its second hour.
  - name: one call is slow
    interval: 1m
    input_series:
      - {series: 'memcachedlock_warnings_total{kind="slow_holder"}', values: '0x90 1x30'}
    promql_expr_test:
      - expr: &fired group by (alertname, severity) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 2h
        exp_samples: [{labels: '{alertname="MemcachedlockWarns", severity="warning"}', value: 1}]

  - name: a holder of with_lock is killed
    interval: 1m
    input_series:
      - {series: 'memcachedlock_warnings_total{kind="long_lease"}', values: '0x90 1x30'}
    promql_expr_test:
      - expr: *fired
        eval_time: 2h
        exp_samples: [{labels: '{alertname="MemcachedlockWarns", severity="warning"}', value: 1}]

  - name: writers of a small table conflict
    interval: 1m
    input_series:
      - {series: 'memcachedlock_warnings_total{kind="conflict_under_lock"}', values: '0x90 1x30'}
    promql_expr_test:
      - expr: *fired
        eval_time: 2h
        exp_samples: [{labels: '{alertname="MemcachedlockWarns", severity="warning"}', value: 1}]

  - name: memcached has a second outage
    interval: 1m
    input_series:
      - {series: 'memcachedlock_acquisitions_total{outcome="unlocked"}', values: '0x5 50x85 90+40x5 290x24'}
    promql_expr_test:
      - expr: *fired
        eval_time: 2h
        exp_samples: [{labels: '{alertname="MemcachedlockProceedsUnlocked", severity="warning"}', value: 1}]

  - name: a paused writer is passed
    interval: 1m
    input_series:
      - {series: 'memcachedlock_lost_total{lock="zlock"}', values: '0x90 1x30'}
      - {series: 'memcachedlock_warnings_total{kind="lost_lease"}', values: '0x90 1x30'}
    promql_expr_test:
      - expr: *fired
        eval_time: 2h
        exp_samples: [{labels: '{alertname="MemcachedlockLeasesLost", severity="warning"}', value: 1}]

  - name: one scrape fails
    interval: 1m
    input_series:
      - {series: 'memcachedlock_lost_total{lock="lock"}', values: '0x5 1x85 stale 1x30'}
      - {series: 'memcachedlock_lost_total{lock="zlock"}', values: '0x5 1x85 stale 1x30'}
      - {series: 'memcachedlock_servers_differ_total{server="a"}', values: '0x5 1x85 stale 1x30'}
      - {series: 'memcachedlock_warnings_total{kind="deadlock"}', values: '0x5 1x85 stale 1x30'}
    promql_expr_test:
      - expr: *fired
        eval_time: 2h
        exp_samples: []

  - name: a lock is lost while its process can't be scraped
    interval: 1m
    input_series:
      - {series: 'memcachedlock_lost_total{lock="lock"}', values: '0x70 stale _x14 1x40'}
    promql_expr_test:
      - expr: *fired
        eval_time: 2h
        exp_samples: [{labels: '{alertname="MemcachedlockLeasesLost", severity="critical"}', value: 1}]

  - name: a single lost packet fires no alert, whatever the traffic
    interval: 15s
    input_series:
      - {series: 'memcachedlock_unavailable_total{server="busy"}', values: '0x360 20 40x120'}
      - {series: 'memcachedlock_round_trip_seconds_count{server="busy"}', values: '0+30000x480'}
      - {series: 'memcachedlock_acquisitions_total{scope="busy", outcome="unlocked"}', values: '0x360 20 40x120'}
      - {series: 'memcachedlock_acquisitions_total{scope="busy", outcome="acquired"}', values: '0+15000x480'}
      - {series: 'memcachedlock_unavailable_total{server="quiet"}', values: '0x360 1x120'}
      - {series: 'memcachedlock_round_trip_seconds_count{server="quiet"}', values: '2x480'}
      - {series: 'memcachedlock_acquisitions_total{scope="quiet", outcome="unlocked"}', values: '0x360 1x120'}
      - {series: 'memcachedlock_acquisitions_total{scope="quiet", outcome="acquired"}', values: '1x480'}
      - {series: 'memcachedlock_warnings_total{kind="unlocked_run"}', values: '0x360 21 41x120'}
      - {series: 'memcachedlock_warnings_total{kind="overloaded"}', values: '0x360 2 4x120'}
      - {series: 'memcachedlock_warnings_total{kind="outage"}', values: '0x360 1x120'}
      - {series: 'memcachedlock_warnings_total{kind="failing_worker"}', values: '0x360 1x120'}
    promql_expr_test:
      - expr: *fired
        eval_time: 2h
        exp_samples: []

  - name: a busy service loses one packet per minute
    interval: 1m
    input_series:
      - {series: 'memcachedlock_unavailable_total{server="a"}', values: '0+5x120'}
      - {series: 'memcachedlock_round_trip_seconds_count{server="a"}', values: '0+120000x120'}
      - {series: 'memcachedlock_acquisitions_total{outcome="unlocked"}', values: '0+5x120'}
      - {series: 'memcachedlock_acquisitions_total{outcome="acquired"}', values: '0+60000x120'}
    promql_expr_test:
      - expr: *fired
        eval_time: 2h
        exp_samples: []

  - name: a sustained outage from minute 10 to minute 20 fires both alerts
    interval: 15s
    input_series:
      - {series: 'memcachedlock_unavailable_total{server="a"}', values: '0x40 15+15x39 600x40'}
      - {series: 'memcachedlock_round_trip_seconds_count{server="a"}', values: '0+200x40 8000x39 8200+200x40'}
      - {series: 'memcachedlock_acquisitions_total{outcome="unlocked"}', values: '0x40 100+100x39 4000x40'}
      - {series: 'memcachedlock_acquisitions_total{outcome="acquired"}', values: '0+100x40 4000x39 4100+100x40'}
    promql_expr_test:
      - expr: &firing group by (alertname, kind) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="MemcachedlockProceedsUnlocked"}', value: 1}
          - {labels: '{alertname="MemcachedlockUnavailable"}', value: 1}
      - expr: *firing
        eval_time: 23m
        exp_samples: []

  # An acquire with OnUnavailable::retry counts as unavailable only once, but warns on every retry.
  - name: transient warnings fire when they persist
    interval: 1m
    input_series:
      - {series: 'memcachedlock_unavailable_total{server="a"}', values: '0x10 1x10'}
      - {series: 'memcachedlock_warnings_total{kind="outage"}', values: '0x10 60+60x10'}
      - {series: 'memcachedlock_warnings_total{kind="overloaded"}', values: '0x10 1+1x10'}
      - {series: 'memcachedlock_warnings_total{kind="failing_worker"}', values: '0x10 1+1x10'}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="MemcachedlockWarns", kind="outage"}', value: 1}
          - {labels: '{alertname="MemcachedlockWarns", kind="overloaded"}', value: 1}
          - {labels: '{alertname="MemcachedlockWarns", kind="failing_worker"}', value: 1}

  - name: a worker function throws every ten minutes, and another process loses packets
    interval: 1m
    input_series:
      - {series: 'memcachedlock_warnings_total{kind="failing_worker", instance="a"}', values: '0x9 1x9 2x9'}
      - {series: 'memcachedlock_unavailable_total{server="a", instance="a"}', values: '0x29'}
      - {series: 'memcachedlock_unavailable_total{server="a", instance="b"}', values: '0x9 1x9 2x9'}
    promql_expr_test:
      - expr: *firing
        eval_time: 25m
        exp_samples: [{labels: '{alertname="MemcachedlockWarns", kind="failing_worker"}', value: 1}]

  # Sustained wait timeouts fire the alert, but a brief burst or a low rate does not.
  - interval: 1m
    input_series:
      - series: 'memcachedlock_acquisitions_total{scope="hot", outcome="timed_out"}'
        values: '0x5 50+50x9 500x15'
      - series: 'memcachedlock_acquisitions_total{scope="hot", outcome="acquired"}'
        values: '0+1000x30'
      - series: 'memcachedlock_acquisitions_total{scope="burst", outcome="timed_out"}'
        values: '0x7 500x22'
      - series: 'memcachedlock_acquisitions_total{scope="burst", outcome="acquired"}'
        values: '0+1000x30'
      - series: 'memcachedlock_acquisitions_total{scope="rare", outcome="timed_out"}'
        values: '0+1x30'
      - series: 'memcachedlock_acquisitions_total{scope="rare", outcome="acquired"}'
        values: '0+1000x30'
    alert_rule_test:
      - eval_time: 8m
        alertname: MemcachedlockWaitTimeouts
      - eval_time: 11m
        alertname: MemcachedlockWaitTimeouts
        exp_alerts:
          - exp_labels: {severity: warning, scope: hot}
            exp_annotations:
              summary: 'More than 1% of lock acquisitions in scope "hot" time out'
              description: "Run `memcachedlock top` to find the hot key or the hung holder."
      - eval_time: 20m
        alertname: MemcachedlockWaitTimeouts
