"""Plans and runs the pins and unpins that make the IPFS daemon match this member's share of the pinset.

- ``scheduler`` plans each ``operation``. ``operation_queue`` keeps them in memory or on disk.
- A pin first tries ``pin_batches``, and then a worker. If it stalls, ``block_pulls`` asks members.
- A pin without its root block waits in ``missing_roots``, apart from all others.
- An unpin waits in ``unpin_evidence``, and then goes to ``unpin_batches``.
- ``daemon_comparison`` finds the pins that the daemon lacks.

Invariants:

1. A CID has at most one operation, which follows the latest pinset.
2. No copy is given up without evidence: the pin is absent after a sync, or its holders have verified it.
   This check is independent of ``node.content.moves``, so it also holds if a Go member moved the pin.
3. What a batch does not finish is tried alone. So one bad CID fails no other.
4. Long queues wait on disk. If they are lost, a comparison finds their work again.
"""
