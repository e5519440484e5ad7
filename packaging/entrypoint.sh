#!/bin/sh
# Runs raft-node with the container's arguments. Like the image of IPFS Cluster, it creates the peer
# before the first start of the daemon. If RAFT_NODE_OLD_PATH has a peer, it takes that one over instead.
# If RAFT_NODE_OLD_KUBO has the repository of a Kubo, the peer's managed Kubo uses that repository.
#
# The container may be stopped or killed at any line:
# - A folder has a peer only if it has service.json, which `init` writes last.
# - The old folder loses its identity.json before its copy gets the folder's name. So the two never both
#   run, and a peer that later loses its volume does not return with an outdated log.
# - The old repository stays where it is. The peer gets a link to it, and makes it private at its start.
set -eu

# Linux drops a signal for process 1 unless it has a handler. A shell runs its handler at once only in `wait`.
trap 'kill ${!:-} 2>/dev/null || :; exit 143' TERM INT
step() {
    "$@" &
    wait $!
}

become_raft_node() {
    # A blocked signal waits until Python has started and set its handler.
    if [ $$ = 1 ]; then exec env --block-signal=TERM raft-node "$@"; fi
    exec raft-node "$@"
}

manual=/opt/raft-node/lib/python3.14/site-packages/node/manual
refuse() {
    echo "error: $*" >&2
    echo "See $section in the output of:" >&2
    echo "  docker run --rm --entrypoint cat IMAGE $manual/$page" >&2
    exit 2
}

take_over() {
    copy=$folder.copy
    if [ -e "$old/identity.json" ]; then
        [ ! -e "$folder" ] || rmdir "$folder" ||
            refuse "cannot take over the peer in $old, because $folder is in use. Move one of the two away"
        if [ -e "$old/raft/LOCK" ]; then
            exec 9<"$old/raft/LOCK"
            flock -n 9 || refuse "the peer in $old still runs. Stop its container first"
        fi
        echo "Taking over the peer in $old" >&2
        step rm -rf "$copy"
        step cp -aH "$old" "$copy"
        step sync -f "$copy"
        mv "$old/identity.json" "$old/identity.json.moved" ||
            refuse "cannot mark $old as taken over. Mount its volume for writing"
        exec 9<&-
    elif [ ! -e "$old/identity.json.moved" ] && [ ! -e "$folder/service.json" ]; then
        refuse "cannot read the peer in $old. Run the container as its owner, or remove it if it has no peer"
    fi
    if [ -e "$copy" ]; then
        step sync -f "$old"
        mv -T "$copy" "$folder"
        step sync -f "$folder"
    fi
}

is_daemon=false
for argument in "$@"; do
    case $argument in
        daemon) is_daemon=true ;;
        -c* | --config* | -h | --help | help | init | pin | add | peers | leader) become_raft_node "$@" ;;
    esac
done
$is_daemon || become_raft_node "$@"

if [ -n "${RAFT_NODE_PATH:-}" ]; then
    folder=$RAFT_NODE_PATH
elif [ -e ~/.raft-node/service.json ]; then
    folder=~/.raft-node
else
    folder=${IPFS_CLUSTER_PATH:-~/.raft-node}
fi

section='"The compose file" under "Upgrading from 0.3"' page=CHANGELOG.md
old=${RAFT_NODE_OLD_PATH:-}
if [ -e "$old" ]; then
    take_over
elif [ -n "$old" ] && [ -d "${old%/*}" ] && [ ! -x "${old%/*}" ] && [ ! -e "$folder/service.json" ]; then
    refuse "cannot read the peer in $old, if there is one. Run the container as the volume's owner"
fi

if [ -e "$folder/identity.json.moved" ] && [ ! -e "$folder/identity.json" ]; then
    refuse "the peer in $folder has moved to a volume of its own. Start it with packaging/compose.yml"
fi

# In the image, ~/.raft-node is /data.
if [ ! -e "$folder/service.json" ] && [ -z "${RAFT_NODE_PATH:-}" ] &&
    [ -d ~/.raft-node/1 ] && [ -d ~/.raft-node/2 ]; then
    refuse "this volume has the peers of an earlier compose file. Start them with packaging/compose.yml," \
        "or name one in RAFT_NODE_PATH"
fi

section='"Upgrading from 0.8"' page=docs/guide/deploy.md
old_kubo=${RAFT_NODE_OLD_KUBO:-}
# A folder that this user cannot enter may have a repository, too.
if [ -d "$old_kubo" ] && { [ -e "$old_kubo/datastore_spec" ] || [ ! -x "$old_kubo" ]; }; then
    # `chown -R` changes the top folder last, so this test also notices one that was interrupted.
    [ -w "$old_kubo" ] || refuse "this peer's content is in $old_kubo, which belongs to another user." \
        "The Kubo container of that volume may still run, and publish the content"
    if [ -z "$(ls -A "$folder/kubo" 2>/dev/null)" ]; then
        echo "Taking over the repository of Kubo in $old_kubo" >&2
        (umask 077 && mkdir -p "$folder/kubo")
        ln -s "$old_kubo" "$folder/kubo/repo"
        step sync -f "$folder"
    elif [ "$(readlink "$folder/kubo/repo")" != "$old_kubo" ]; then
        echo "warning: the repository in $old_kubo is unused, because $folder/kubo has another one" >&2
    fi
fi

if [ ! -e "$folder/service.json" ]; then
    # `init` would save the previous secret, which would then stay valid after the variable's removal.
    # With --consensus, the peer expects a Kubo at 127.0.0.1:5001, as in the image of IPFS Cluster.
    step env -u CLUSTER_RAFTNODE_PREVIOUSSECRET raft-node init \
        ${IPFS_CLUSTER_CONSENSUS:+--consensus "$IPFS_CLUSTER_CONSENSUS"}
fi

# The new image may run in the compose file or the manifests of release 0.8, which have public Kubos.
case ${CLUSTER_IPFSHTTP_NODEMULTIADDRESS:-$(grep -s '"node_multiaddress"' "$folder/service.json")} in
    */*) echo "warning: this peer uses a Kubo outside of its container, which normally publishes the" \
        "content. For a private one, see $section in $manual/$page" >&2 ;;
esac
become_raft_node "$@"
