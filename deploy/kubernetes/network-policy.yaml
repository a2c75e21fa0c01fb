# Only the nodes reach the peer port. Clients and Prometheus are let in from the namespace of the
# cluster; an overlay admits others.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: mainstay
spec:
  podSelector: {matchLabels: {app.kubernetes.io/name: mainstay}}
  policyTypes: [Ingress]
  ingress:
    - from: [{podSelector: {matchLabels: {app.kubernetes.io/name: mainstay}}}]
      ports: [{port: peer}]
    - from: [{podSelector: {}}]
      ports: [{port: client}, {port: metrics}]
