# Apply lock-clients only if other policies already allow the rest of these pods' traffic, including DNS.
# Label the client pods `memcachedlock: client`. Your network plugin must support `endPort`.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: lock-clients}
spec:
  podSelector: {matchLabels: {memcachedlock: client}}
  policyTypes: [Ingress, Egress]
  ingress:
    - from: [{podSelector: {matchLabels: {memcachedlock: client}}}]
      ports: [{protocol: UDP, port: 32768, endPort: 60999}]
  egress:
    - to: [{podSelector: {matchLabels: {memcachedlock: client}}}]
      ports: [{protocol: UDP, port: 32768, endPort: 60999}]
    - to: [{podSelector: {matchLabels: {app: locks}}}]
      ports: [{protocol: TCP, port: 11211}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: lock-servers}
spec:
  podSelector: {matchLabels: {app: locks}}
  policyTypes: [Ingress]
  ingress:
    - from: [{podSelector: {matchLabels: {memcachedlock: client}}}]
      ports: [{protocol: TCP, port: 11211}]
