#!/bin/sh
# Kubo's image runs this before each start of the daemon.
set -eu

# `ipfs config` refuses the repository of an older Kubo.
ipfs repo migrate

# Without "sync", a power failure can empty blocks that the peer has verified. The setting is in a list,
# which `ipfs config` can replace only as a whole. It prints the list in one format, whatever the file has.
spec=$(ipfs config Datastore.Spec)
synced=$(printf %s "$spec" | sed 's/"sync": false/"sync": true/')
[ "$synced" = "$spec" ] || ipfs config --json Datastore.Spec "$synced"

# The image opens both ports to the network. Kubo's API has no password, so only this pod may reach it.
ipfs config Addresses.API /ip4/127.0.0.1/tcp/5001
ipfs config Addresses.Gateway /ip4/127.0.0.1/tcp/8080

# The peer takes no new pins above this size. Keep it below the size of the volume, which also has the log.
ipfs config Datastore.StorageMax 16GB
