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
      annotations: {kubectl.kubernetes.io/default-container: peer}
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

      # Kubo is a sidecar: it starts before the peer, and stops after it.
      initContainers:
        - name: kubo
          image: docker.io/ipfs/kubo:v0.43.1
          restartPolicy: Always
          ports:
            - {name: swarm, containerPort: 4001}
          # The kubelet cannot connect to an API on the pod's loopback address.
          startupProbe:
            exec: &kubo-answers
              command: [ipfs, --api=/ip4/127.0.0.1/tcp/5001, diag, healthy]
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 900
          livenessProbe:
            exec: *kubo-answers
            periodSeconds: 30
            timeoutSeconds: 20
            failureThreshold: 4
          resources:
            requests: {cpu: 100m, memory: 512Mi}
          securityContext: &restricted
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            readOnlyRootFilesystem: true
          volumeMounts:
            # The image declares a volume at this path, which would hide a mount further up.
            - {name: data, mountPath: /data/ipfs, subPath: kubo}
            - {name: kubo-settings, mountPath: /container-init.d, readOnly: true}

      containers:
        - name: peer
          image: raft-node
          imagePullPolicy: IfNotPresent
          # An empty secret would let every pod join the cluster.
          command:
            - sh
            - -c
            - ': "${CLUSTER_SECRET:?is empty in the Secret raft-node}"; exec entrypoint.sh daemon'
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
          ports:
            - {name: api, containerPort: 9094}
            - {name: cluster, containerPort: 9096}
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
            requests: {cpu: 100m, memory: 256Mi}
          securityContext: *restricted
          volumeMounts:
            - {name: data, mountPath: /data, subPath: peer}

      volumes:
        - name: kubo-settings
          configMap: {name: raft-node-kubo}

  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
