"""Measures this peer's space, and has the rules about it. ``node.monitoring`` only reports the results.

- ``disk_space``: whether the disk of the peer's own folders is low or full, and the floor of a managed Kubo.
- ``ipfs_space``: the size of this peer's IPFS repository, and whether the member is *full*.
- ``disk_probe``: when a full IPFS disk has room again.
- ``room``: whether a pin fits on a member, beside the pins that are on their way there.
- ``advice``: what helps a full member.
- ``automatic_collection``: when a garbage collection is due.
- ``collection_rules``: whether a garbage collection may run. Every collection asks ``obstacle_to``.

The facts come from other packages. ``node.ipfs.disk`` sees the writes that the daemon refuses, and the
tracker reads the state of the disk there. ``node.ipfs.headroom`` keeps the room of a managed Kubo in the same
way, and ``node.blocks.admission`` compares new content with it.
``node.content`` asks the other members for their sizes and copies.
"""
