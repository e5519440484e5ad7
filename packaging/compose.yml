# A cluster of three peers on one machine. Each peer runs its own private IPFS daemon (Kubo).
# docs/guide/deploy.md has the commands that create packaging/.env and start the cluster.
name: raft-node

x-environment: &environment
  CLUSTER_SECRET: ${CLUSTER_SECRET:?write CLUSTER_SECRET with 64 hexadecimal digits into packaging/.env, see docs/guide/deploy.md}
  CLUSTER_RAFTNODE_APIUSERS: ${CLUSTER_RAFTNODE_APIUSERS:?write it into packaging/.env. See "Docker" in docs/guide/deploy.md, or "Upgrading from 0.8" there if the cluster exists}
  # Compose passes this on from .env. It has a value only while the secret is being changed.
  CLUSTER_RAFTNODE_PREVIOUSSECRET:
  # The same as `init --founders`.
  CLUSTER_RAFTNODE_FOUNDERS: /dns4/peer-1/tcp/9096,/dns4/peer-2/tcp/9096,/dns4/peer-3/tcp/9096
  # Folders from the volume `peers` have these two settings, which the founders replace.
  CLUSTER_RAFTNODE_JOINMULTIADDRESSES: ""
  CLUSTER_RAFT_INITPEERSET: ""
  # Folders of release 0.8 and earlier name a Kubo in another container, which this setting replaces.
  CLUSTER_IPFSHTTP_NODEMULTIADDRESS: managed
  RAFT_NODE_OLD_KUBO: /old-kubo
  CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS: /ip4/0.0.0.0/tcp/9094
  # Under these names, the API asks a client for its password. It refuses under others.
  CLUSTER_RAFTNODE_APIHOSTNAMES: peer-1,peer-2,peer-3

x-peer: &peer
  # There is no `image`, so Compose cannot reuse the image `raft-node` of an earlier release.
  build: {context: .., dockerfile: packaging/Dockerfile}
  # Without --build, Compose reuses the image of release 0.8, which would start with an empty Kubo.
  entrypoint:
    - sh
    - -c
    - |
      command -v ipfs > /dev/null && exec entrypoint.sh "$$@"
      echo 'error: this image has no Kubo. See "Upgrading from 0.8" in docs/guide/deploy.md' >&2
      exit 2
    - sh
  command: [daemon]
  restart: always
  stop_grace_period: 15s
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  healthcheck:
    test: [CMD, raft-node, health, ready]
    interval: 15s
    timeout: 30s
    retries: 3
    start_period: 2m

services:
  peer-1:
    <<: *peer
    # Only this machine can connect to the API of peer 1, and no other machine to the rest.
    ports: ["127.0.0.1:9094:9094"]
    volumes: ["peer-1:/data", "peers:/old", "ipfs-1:/old-kubo"]
    environment:
      <<: *environment
      CLUSTER_PEERNAME: peer-1
      CLUSTER_ANNOUNCEMULTIADDRESS: /dns4/peer-1/tcp/9096
      RAFT_NODE_OLD_PATH: /old/1
  peer-2:
    <<: *peer
    volumes: ["peer-2:/data", "peers:/old", "ipfs-2:/old-kubo"]
    environment:
      <<: *environment
      CLUSTER_PEERNAME: peer-2
      CLUSTER_ANNOUNCEMULTIADDRESS: /dns4/peer-2/tcp/9096
      RAFT_NODE_OLD_PATH: /old/2
  peer-3:
    <<: *peer
    volumes: ["peer-3:/data", "peers:/old", "ipfs-3:/old-kubo"]
    environment:
      <<: *environment
      CLUSTER_PEERNAME: peer-3
      CLUSTER_ANNOUNCEMULTIADDRESS: /dns4/peer-3/tcp/9096
      RAFT_NODE_OLD_PATH: /old/3

volumes:
  peer-1:
  peer-2:
  peer-3:
  # A cluster from release 0.8 or earlier has its content in these three. In a new cluster they stay empty.
  ipfs-1:
  ipfs-2:
  ipfs-3:
  # Up to release 0.3, all three peers had their folders in this volume. In a new cluster it stays empty.
  peers:
