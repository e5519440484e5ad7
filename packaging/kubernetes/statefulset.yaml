---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: raft-node
spec:
  serviceName: raft-node-peers
  # The first pod cannot become ready alone.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: raft-node}
  template:
    metadata:
      labels: {app.kubernetes.io/name: raft-node}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        # Any IDs will do, but the user must stay the same while the volumes exist.
        runAsUser: 9096
        runAsGroup: 9096
        fsGroup: 9096
        # Otherwise each start changes the owner of every block.
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: raft-node}

      containers:
        - name: peer
          image: raft-node
          imagePullPolicy: IfNotPresent
          # A node may still have the image of release 0.8, which would start with an empty Kubo.
          command:
            - sh
            - -c
            - |
              command -v ipfs > /dev/null && exec entrypoint.sh daemon
              echo 'error: this image has no Kubo. See "Upgrading from 0.8" in docs/guide/deploy.md' >&2
              exit 2
          env:
            - name: CLUSTER_SECRET
              valueFrom:
                secretKeyRef: {name: raft-node, key: cluster-secret}
            # This has a value only while the secret is being changed.
            - name: CLUSTER_RAFTNODE_PREVIOUSSECRET
              valueFrom:
                secretKeyRef: {name: raft-node, key: previous-secret, optional: true}
            - name: CLUSTER_RAFTNODE_APIUSERS
              valueFrom:
                secretKeyRef: {name: raft-node, key: api-users}
            - name: CLUSTER_PEERNAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            # The list stays the same for any number of pods.
            - name: CLUSTER_RAFTNODE_FOUNDERS
              value: "/dns4/raft-node-0.raft-node-peers/tcp/9096,\
                /dns4/raft-node-1.raft-node-peers/tcp/9096,\
                /dns4/raft-node-2.raft-node-peers/tcp/9096"
            # A pod with an empty volume replaces the peer that had this name.
            - name: CLUSTER_ANNOUNCEMULTIADDRESS
              value: /dns4/$(CLUSTER_PEERNAME).raft-node-peers/tcp/9096
            - {name: CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS, value: /ip4/0.0.0.0/tcp/9094}
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            # Under these names, the API asks a client for its password. It refuses under others.
            - name: CLUSTER_RAFTNODE_APIHOSTNAMES
              value: "raft-node,raft-node.$(NAMESPACE),raft-node.$(NAMESPACE).svc,\
                raft-node.$(NAMESPACE).svc.cluster.local"
            - {name: CLUSTER_MDNSINTERVAL, value: 0s}
            # Folders of release 0.8 and earlier name a Kubo in a sidecar, which this setting replaces.
            - {name: CLUSTER_IPFSHTTP_NODEMULTIADDRESS, value: managed}
            - {name: RAFT_NODE_OLD_KUBO, value: /old-kubo}
            # Kubo gets a fixed port, so that a network policy can allow it.
            - {name: CLUSTER_RAFTNODE_IPFSLISTENMULTIADDRESS, value: /ip4/0.0.0.0/tcp/4001}
          ports:
            - {name: api, containerPort: 9094}
            - {name: cluster, containerPort: 9096}
            - {name: swarm, containerPort: 4001}
          startupProbe:
            httpGet: {path: /health/live, port: api}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /health/live, port: api}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: "/health/ready?content=true", port: api}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 3
          lifecycle:
            # The service stops sending clients here in this time.
            preStop:
              sleep: {seconds: 5}
          resources:
            # The peer and its Kubo share these.
            requests: {cpu: 200m, memory: 768Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            readOnlyRootFilesystem: true
          volumeMounts:
            - {name: data, mountPath: /data, subPath: peer}
            # A volume from release 0.8 or earlier has its content here. In a new volume this stays empty.
            - {name: data, mountPath: /old-kubo, subPath: kubo}

  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
