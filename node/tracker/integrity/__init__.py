"""Finds the copies of this member that have missing or altered blocks, and heals them.

- ``verifier`` reads a copy with ``node.ipfs.integrity``. Callers share each result that is young enough.
- ``healer`` gets good blocks with ``node.blocks``. ``altered_blocks`` makes the daemon drop the bad ones.
- ``failed_pins`` looks for a bad block in each pin that the daemon cannot finish.
- ``crash_guard`` stops the checks of a pin under which the daemon has died twice.
- ``scrub`` has each copy verified once in an interval. ``scrub_record`` stores how far it is.

Invariants:

1. Only a missing block, a wrong hash, or repeated I/O errors of one block are damage. An outage or a
   timeout is not.
2. Damage is marked before a caller learns of it. The copy counts again only after a verification.
3. Healing adds blocks, and removes only altered ones. It changes no pin on an IPFS daemon.
4. The marks and the scrub's position are stored, so the work continues after a restart.
"""
