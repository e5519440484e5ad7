---
# What a chart for IPFS Cluster renders, with the changes that docs/guide/deploy.md asks for.
# The case adds the start script, and Kubo's settings.
apiVersion: v1
kind: Service
metadata: {name: cluster}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: cluster}
  ports: [{port: 9096}]
---
apiVersion: v1
kind: Service
metadata: {name: api}
spec:
  selector: {app: cluster}
  ports: [{port: 9094}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: cluster}
spec:
  serviceName: cluster
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: cluster}}
  template:
    metadata: {labels: {app: cluster}}
    spec:
      securityContext:
        runAsUser: 1000650000
        runAsGroup: 0
        fsGroup: 1000650000
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: peer
          image: localhost/raft-node:latest
          imagePullPolicy: Never
          command: [sh, -c, $(START_SCRIPT)]
          envFrom: [{secretRef: {name: cluster}}]
          env:
            - {name: CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS, value: /ip4/0.0.0.0/tcp/9094}
          readinessProbe:
            httpGet: {path: "/health/ready?content=true", port: 9094}
            periodSeconds: 2
            timeoutSeconds: 5
          securityContext: &restricted
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            readOnlyRootFilesystem: true
          volumeMounts: [{name: cluster-storage, mountPath: /data/ipfs-cluster}]
        - name: kubo
          image: docker.io/ipfs/kubo:v0.43.1
          securityContext: *restricted
          volumeMounts:
            - {name: ipfs-storage, mountPath: /data/ipfs}
            - {name: kubo-settings, mountPath: /container-init.d}
      volumes: [{name: kubo-settings, configMap: {name: kubo-settings}}]
  volumeClaimTemplates:
    - metadata: {name: cluster-storage}
      spec: &claim {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
    - metadata: {name: ipfs-storage}
      spec: *claim
