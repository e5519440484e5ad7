"""Stores this member's share of the pinset on its IPFS daemon, and reports the status of each pin.

Each layer imports only the layers below it:

- ``tracker`` builds all parts, and follows the pinset. ``statuses`` decides what this member reports.
  ``daemon_watch`` notices that the daemon has stopped, has restarted or was replaced. ``copy_sizes``
  learns the size of each copy.
- ``integrity`` verifies and heals the copies.
- ``pinning`` decides what to pin or unpin, and in which order.
- ``ownership`` knows which pins on the daemon are the cluster's, and alone changes them.
- ``interface`` and ``verification`` are what other packages and members see of a tracker.
  ``share`` selects this member's pins, ``daemon_state`` has the daemon's outage, ``scratch`` has
  temporary tables, and ``limits`` has sizes and times.

A part gets the lower parts as arguments. It learns their news through a ``Notice``.

Invariants:

1. The pinset and the record of pins are the only lasting state. A restart finds all queued work again.
2. Nothing is pinned or unpinned before the first sync with a leader.
3. A copy is reported as pinned only if the daemon has its pin, and it is neither damaged nor suspect.
4. A pin that cannot be stored is an error in its own status. It stops no other pin.
"""
