"""Speaks the libp2p protocols that a member needs beside Raft. It knows nothing about pins.

- ``addresses``, ``plain_host``: the addresses of this peer and of others. Another thread writes their file.
- ``dht``, ``mdns``, ``cluster_names``: find peers.
- ``floodsub``: sends messages to all members.
- ``stream_host``, ``delimited``: open and serve streams, and frame their messages.
- ``host``, ``quiet``: import paths of released programs.

Invariant: the ``limits`` bound every message and wait of these protocols.
"""
