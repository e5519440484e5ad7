---
# A cluster of three peers. Each peer runs its own private IPFS daemon (Kubo). Create the Secret first,
# as docs/guide/deploy.md describes. Then run: kubectl apply -k packaging/kubernetes
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: raft-node
resources: [statefulset.yaml, services.yaml, disruption-budget.yaml]

# Build packaging/Dockerfile, push the image to your registry, and name it here.
images:
  - {name: raft-node, newName: localhost/raft-node, newTag: latest}

# Drain the last pods before you lower the count. It must be 3 or more.
replicas:
  - {name: raft-node, count: 3}
