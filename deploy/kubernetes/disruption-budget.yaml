# Three nodes tolerate one failure, so a drain may take one at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: mainstay
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app.kubernetes.io/name: mainstay}}
