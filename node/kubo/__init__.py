"""The *managed* Kubo: an IPFS daemon that the peer installs, configures and runs as its child.

Its files are in the folder ``kubo`` of the peer. Invariants:

1. No code deletes or replaces a repository. A new one gets its name only when it is complete and synced.
2. Kubo's API is a Unix socket in a folder that only the peer's user can enter.
3. A private Kubo never runs without the swarm key of the cluster's current secret.
4. The peer writes Kubo's configuration and removes its socket only while no Kubo holds the repository's lock.
5. Kubo ends when the peer ends, also after SIGKILL. The peer goes on voting when Kubo ends.
6. Each early exit doubles the pause before the next start, up to a limit.
7. Only a configuration that is missing, empty, zeroed or cut off is made anew. The damaged file is kept, and
   blocks and pins stay. ``storage_limit`` chooses the limit.
8. Kubo syncs each block, unless the peer does that for it. ``durability`` has those invariants.

``program`` finds Kubo, or installs one of the ``builds`` with the script ``downloader``. ``repository``
prepares its files, and has a private Kubo forget its ``backup_peers``. ``process`` runs it once, below the
script ``guard``. ``supervisor`` restarts it, and ``reserve`` keeps disk space for that.
``health`` tells the supervisor what the peer's commands have shown. ``durability`` syncs the
``block_files``, and has ``torn_blocks`` removed after a power failure. That search skips
the ``synced_shards``. ``files_root`` then repairs ``ipfs files``. ``handover`` prepares the repository
for a Kubo that its operator runs.
"""
