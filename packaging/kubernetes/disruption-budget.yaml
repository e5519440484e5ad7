---
# An upload is acknowledged with two copies, so only one pod may be evicted at a time, also among five.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: raft-node
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: raft-node}
