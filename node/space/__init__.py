"""Measures this peer's space for ``node.account``, and frees it.

- ``disk_space``: whether the disk of the peer's own folders is low or full, and the floor of a managed Kubo.
- ``ipfs_space``: the size of this peer's IPFS repository.
- ``disk_probe``: when a full IPFS disk has room again.
- ``room``: whether a pin fits on any member, beside the pins that are on their way there.
- ``advice``: what helps a full member.
- ``automatic_collection``: when a garbage collection is due.
- ``collection_rules``: whether a garbage collection may run. Every collection asks ``obstacle_to``.

``node.blocks.admission`` compares new content with the account. ``node.content`` asks the other members for
their sizes and copies.
"""
