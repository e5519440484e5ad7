# A cluster of three peers on one machine, each with its own IPFS daemon (Kubo):
#
#   docker compose -f packaging/compose.yml up --build --detach
#   docker compose -f packaging/compose.yml exec peer-1 raft-node status
#
# docs/deployment.md describes it.
name: raft-node

x-peer: &peer
  image: raft-node
  restart: on-failure:5
  stop_grace_period: 15s
  volumes: ["peers:/data"]
  depends_on:
    setup: {condition: service_completed_successfully}

x-ipfs: &ipfs
  image: ipfs/kubo:v0.42.0
  restart: unless-stopped

services:
  # Creates the folders of the peers at the first start. Peers 2 and 3 join through peer 1.
  setup:
    image: raft-node
    build: {context: .., dockerfile: packaging/Dockerfile}
    volumes: ["peers:/data"]
    entrypoint: [sh, -euc]
    command:
      - |
        if [ -e /data/3/service.json ]; then exit; fi
        export CLUSTER_SECRET=$$(od -An -v -tx1 -N32 /dev/urandom | tr -d ' \n')
        create() {
          number=$$1; shift
          raft-node init -c /data/$$number --peername peer-$$number --ipfs /dns4/ipfs-$$number/tcp/5001 \
            --api-listen /ip4/0.0.0.0/tcp/9094 --pinning-listen none "$$@"
        }
        create 1
        first=$$(sed -n 's/.*"id": "\(.*\)".*/\1/p' /data/1/identity.json)
        create 2 --join /dns4/peer-1/tcp/9096/p2p/$$first
        create 3 --join /dns4/peer-1/tcp/9096/p2p/$$first

  peer-1:
    <<: *peer
    # Only this machine can connect to the API of peer 1, and no other machine to the rest.
    ports: ["127.0.0.1:9094:9094"]
    environment: &environment
      RAFT_NODE_PATH: /data/1
      CLUSTER_ANNOUNCEMULTIADDRESS: /dns4/peer-1/tcp/9096
      CLUSTER_RAFTNODE_APIWITHOUTPASSWORD: "true"
  peer-2:
    <<: *peer
    environment:
      <<: *environment
      RAFT_NODE_PATH: /data/2
      CLUSTER_ANNOUNCEMULTIADDRESS: /dns4/peer-2/tcp/9096
  peer-3:
    <<: *peer
    environment:
      <<: *environment
      RAFT_NODE_PATH: /data/3
      CLUSTER_ANNOUNCEMULTIADDRESS: /dns4/peer-3/tcp/9096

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
  peers:
  ipfs-1:
  ipfs-2:
  ipfs-3:
