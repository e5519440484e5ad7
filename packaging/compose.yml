# A cluster of three peers on one machine, each with its own IPFS daemon (Kubo):
#
#   (umask 077; set -C; echo "CLUSTER_SECRET=$(openssl rand -hex 32)" > packaging/.env)
#   docker compose -f packaging/compose.yml up --build --detach
#   docker compose -f packaging/compose.yml exec peer-1 raft-node status
#
# docs/guide/deploy.md describes it.
name: raft-node

x-environment: &environment
  CLUSTER_SECRET: ${CLUSTER_SECRET:?write CLUSTER_SECRET with 64 hexadecimal digits into packaging/.env, see docs/guide/deploy.md}
  # Compose passes this on from .env. It has a value only while the secret is being changed.
  CLUSTER_RAFTNODE_PREVIOUSSECRET:
  # The same as `init --founders`.
  CLUSTER_RAFTNODE_FOUNDERS: /dns4/peer-1/tcp/9096,/dns4/peer-2/tcp/9096,/dns4/peer-3/tcp/9096
  # Folders from the volume `peers` have these two settings, which the founders replace.
  CLUSTER_RAFTNODE_JOINMULTIADDRESSES: ""
  CLUSTER_RAFT_INITPEERSET: ""
  CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS: /ip4/0.0.0.0/tcp/9094
  CLUSTER_RAFTNODE_APIWITHOUTPASSWORD: "true"
  # The API refuses other names, which prevents DNS rebinding.
  CLUSTER_RAFTNODE_APIHOSTNAMES: peer-1,peer-2,peer-3

x-peer: &peer
  # There is no `image`, so Compose cannot reuse the image `raft-node` of an earlier release.
  build: {context: .., dockerfile: packaging/Dockerfile}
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

x-ipfs: &ipfs
  image: ipfs/kubo:v0.43.1
  # This is the image's entry point, after a step that makes Kubo sync its blocks. kubernetes/configure-kubo.sh explains the
  # commands. A mounted script would be unreadable under SELinux, or in a clone that was made with a strict umask.
  entrypoint:
    - /sbin/tini
    - --
    - sh
    - -ec
    - |
      cat > /container-init.d/sync-blocks.sh <<'END'
      ipfs repo migrate
      spec=$$(ipfs config Datastore.Spec)
      synced=$$(printf %s "$$spec" | sed 's/"sync": false/"sync": true/')
      [ "$$synced" = "$$spec" ] || ipfs config --json Datastore.Spec "$$synced"
      END
      exec start_ipfs "$$@"
    - sh
  # These are the image's arguments, and --api. A stop during the image's first start can leave the API on 127.0.0.1.
  command: [daemon, --migrate=true, --agent-version-suffix=docker, --api=/ip4/0.0.0.0/tcp/5001]
  restart: always

services:
  peer-1:
    <<: *peer
    # Only this machine can connect to the API of peer 1, and no other machine to the rest.
    ports: ["127.0.0.1:9094:9094"]
    volumes: ["peer-1:/data", "peers:/old"]
    depends_on: [ipfs-1]
    environment:
      <<: *environment
      CLUSTER_PEERNAME: peer-1
      CLUSTER_ANNOUNCEMULTIADDRESS: /dns4/peer-1/tcp/9096
      CLUSTER_IPFSHTTP_NODEMULTIADDRESS: /dns4/ipfs-1/tcp/5001
      RAFT_NODE_OLD_PATH: /old/1
  peer-2:
    <<: *peer
    volumes: ["peer-2:/data", "peers:/old"]
    depends_on: [ipfs-2]
    environment:
      <<: *environment
      CLUSTER_PEERNAME: peer-2
      CLUSTER_ANNOUNCEMULTIADDRESS: /dns4/peer-2/tcp/9096
      CLUSTER_IPFSHTTP_NODEMULTIADDRESS: /dns4/ipfs-2/tcp/5001
      RAFT_NODE_OLD_PATH: /old/2
  peer-3:
    <<: *peer
    volumes: ["peer-3:/data", "peers:/old"]
    depends_on: [ipfs-3]
    environment:
      <<: *environment
      CLUSTER_PEERNAME: peer-3
      CLUSTER_ANNOUNCEMULTIADDRESS: /dns4/peer-3/tcp/9096
      CLUSTER_IPFSHTTP_NODEMULTIADDRESS: /dns4/ipfs-3/tcp/5001
      RAFT_NODE_OLD_PATH: /old/3

  ipfs-1:
    <<: *ipfs
    volumes: ["ipfs-1:/data/ipfs"]
  ipfs-2:
    <<: *ipfs
    volumes: ["ipfs-2:/data/ipfs"]
  ipfs-3:
    <<: *ipfs
    volumes: ["ipfs-3:/data/ipfs"]

volumes:
  peer-1:
  peer-2:
  peer-3:
  ipfs-1:
  ipfs-2:
  ipfs-3:
  # Up to release 0.3, all three peers had their folders in this volume. In a new cluster it stays empty.
  peers:
