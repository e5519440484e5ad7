#!/bin/sh
# Runs raft-node with the container's arguments. Like the image of IPFS Cluster, it creates the peer
# before the first start of the daemon.
set -eu

is_daemon=false
for argument in "$@"; do
    case $argument in
        daemon) is_daemon=true ;;
        -c* | --config* | -h | --help | help | init | pin | add | peers | leader) exec raft-node "$@" ;;
    esac
done

if [ -n "${RAFT_NODE_PATH:-}" ]; then
    folder=$RAFT_NODE_PATH
elif [ -e ~/.raft-node/service.json ]; then
    folder=~/.raft-node
else
    folder=${IPFS_CLUSTER_PATH:-~/.raft-node}
fi

if $is_daemon && [ ! -e "$folder/service.json" ]; then
    raft-node init --consensus "${IPFS_CLUSTER_CONSENSUS:-raft}"
fi
exec raft-node "$@"
