# Three lock servers with stable names. Never run a rolling update behind a single Service address, because the old and
# the new server would both grant locks. guide/high-availability.md has the update procedure.
# - Unless the feature gate MaxUnavailableStatefulSet is enabled, an update waits only for pods with a higher number, so
#   it can stop a second server. Updates and `kubectl delete pod` also ignore the PodDisruptionBudget.
# - With only three nodes, an evicted pod cannot start until you uncordon its node.
# - Only a client starts the restart guard, so keep one running if only cron jobs use the servers.
# - A service mesh hides the refused connection by which clients recognize a stopped server. One that proxies only TCP
#   does not encrypt notifications, so use TLS if all traffic must be encrypted.
# - In the namespace `shop`, a certificate for *.locks.shop.svc covers the servers, but one for *.locks does not.
apiVersion: v1
kind: Service
metadata: {name: locks}
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # Clients must reach a new server to start its restart guard.
  selector: {app: locks}
  ports: [{port: 11211}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: locks}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: locks}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: locks}
spec:
  serviceName: locks
  replicas: 3
  podManagementPolicy: Parallel  # Keep this: OrderedReady does not recreate a second failed pod.
  selector: {matchLabels: {app: locks}}
  template:
    metadata: {labels: {app: locks}}
    spec:
      containers:
        - name: memcached
          image: memcached:1.6
          args: ["-M", "-F", "-m", "64", "-c", "4096", "-o", "idle_timeout=600,slab_automove=0"]  # for up to 250 processes and 50,000 locks
          readinessProbe:  # Updates and drains wait until the server counts toward the quorum again.
            # With TLS, each probe increments memcached's `ssl_handshake_errors`.
            tcpSocket: {port: 11211}
            # With leases of 60 s, this delay covers 30 s of stale DNS, the client's next poll (a
            # sixth of the lease), and a restart guard of one lease plus 5 s.
            initialDelaySeconds: 120
          resources:  # pods that stay within their requests are evicted last
            requests: {cpu: 100m, memory: 512Mi}
            limits: {memory: 512Mi}  # Connections need memory in addition to -m, especially with TLS.
          securityContext:
            runAsNonRoot: true
            runAsUser: 11211
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:  # at most one server per node, so three nodes are required
          requiredDuringSchedulingIgnoredDuringExecution:
            - {labelSelector: {matchLabels: {app: locks}}, topologyKey: kubernetes.io/hostname}
