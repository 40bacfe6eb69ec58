# Keep these settings, or a replacement pod can find the key locked and report success without
# running the job:
# - `--wait` is well above the lease of 30 s, so that the replacement outlasts a crashed pod's lock.
# - `podReplacementPolicy: Failed` (Kubernetes 1.29 or later) delays the replacement until the old
#   pod has terminated.
# - The shell's `trap` turns SIGTERM into a failure, because a job that stops early with status 0
#   would leave the key locked.
apiVersion: batch/v1
kind: CronJob
metadata: {name: reports}
spec:
  schedule: "0 3 * * *"
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 300  # with --wait and the pod's startup, less than --at-least
  jobTemplate:
    spec:
      backoffLimit: 3
      podReplacementPolicy: Failed  # a terminating pod still holds the lock
      template:
        metadata: {labels: {memcachedlock: client}}
        spec:
          restartPolicy: Never
          containers:
            - name: reports
              image: reports:1.0  # your image, with memcachedlock and the job
              command: [memcachedlock, run, reports, --wait=1m, --at-least=1h, --max-hold=2h, --conflict-exit-code=0, --]
              args: [sh, -c, 'trap "exit 143" TERM; "$@"', sh, make-reports]
              env:
                - name: MEMCACHEDLOCK_SERVERS
                  value: locks-0.locks.shop.svc,locks-1.locks.shop.svc,locks-2.locks.shop.svc
              securityContext:
                runAsNonRoot: true
                runAsUser: 10001  # a user that can run your job
                allowPrivilegeEscalation: false
                capabilities: {drop: [ALL]}
                seccompProfile: {type: RuntimeDefault}
