---
# Gives each pod its DNS name.
apiVersion: v1
kind: Service
metadata:
  name: raft-node-peers
spec:
  clusterIP: None
  # No pod is ready before a majority has found each other by these names.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: raft-node}
  ports:
    - {name: cluster, port: 9096, targetPort: cluster}
---
# Sends clients to the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: raft-node
spec:
  # A member serves a block by its bare CID only after it has served the block's parent. So a client
  # that reads block by block, such as Helia, would get 404 from another pod.
  sessionAffinity: ClientIP
  selector: {app.kubernetes.io/name: raft-node}
  ports:
    - {name: api, port: 9094, targetPort: api}
