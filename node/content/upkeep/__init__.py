"""Maintains the pins and the IPFS daemons, without changing any holder.

``expiry``, ``pin_retries`` and ``ipfs_connections`` run unasked. ``verify_round`` and ``garbage_collection``
run at the operator's request, and ``node.space`` starts the automatic collections. Invariants:

1. A pin expires only by the time of a majority of the voters.
2. Unless it is forced, a garbage collection deletes no block that may be the last good one of a pin.
"""
