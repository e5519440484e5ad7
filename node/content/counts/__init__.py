"""Counts the copies of all pins in the background, and finds the pins that need a repair.

- ``counter`` decides who counts, and when. Members send each other the result, ``copy_counts``.
- ``missing_copies`` reads from one survey which members lack which pins.
- ``tally`` subtracts these from the ``placement_counts``, which follow the ``pinset_versions``.
- ``repair_queue`` remembers since when pins lack copies.

Invariants:

1. A copy counts only if its holder has passed the probe, and has then ended its list without an outage.
2. Members that share an IPFS daemon are one copy.
3. A pin that changes during a count is *new*, and never complete. So nobody is asked about it again.
4. Counts are hints. No member gives up a copy because of them.
"""
