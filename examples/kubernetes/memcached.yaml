apiVersion: v1
kind: Service
metadata: {name: locks}
spec: {clusterIP: None, selector: {app: locks}, ports: [{port: 11211}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: locks}
spec:
  serviceName: locks
  replicas: 3
  minReadySeconds: 120  # the delay between two servers in a rolling update
  selector: {matchLabels: {app: locks}}
  template:
    metadata: {labels: {app: locks}}
    spec:
      containers:
        - name: memcached
          image: memcached:1.6
          args: ["-M", "-F", "-m", "64"]
          resources:  # pods that stay within their requests are evicted last
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 128Mi}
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
