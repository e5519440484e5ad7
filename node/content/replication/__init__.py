"""Changes the holders of stored pins.

``reconciler`` does the work, with the ``known_copies`` and a ``budget`` of space. ``shared_blocks`` finds
the room that a copy really needs. The other files only give the reconciler pins and a goal:

- On request: ``manual_repair``, ``drain`` with ``drain_verification``, and ``rebalance`` with
  ``rebalance_plan``. All report a ``progress``.
- Unasked: ``automatic_repair`` for pins that stay short of copies, ``repinning`` for lost holders,
  ``take_back`` on a member that returns, ``peer_restore`` on a peer that replaces a lost one, and
  ``unfinished_moves`` for surplus holders.

Invariants:

1. Make before break. Two independent checks protect a moved copy. ``node.content.moves`` keeps the old
   holder allocated, which also protects a Go member. ``node.tracker.pinning.unpin_evidence`` keeps the copy
   of a Python member, also if a Go member changed the allocations.
2. A move is stored in the pinset. So any member can finish it, also after a restart.
3. A peer in follower mode changes no pin.
"""
