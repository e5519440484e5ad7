"""Speaks the libp2p protocols that a member needs beside Raft. It knows nothing about pins.

- ``addresses``, ``plain_host``: the addresses that a running peer knows. Another thread writes their file.
- ``peerstore``: the format of that file.
- ``own_addresses``: finds the addresses at which others can reach this peer.
- ``dht``, ``mdns``, ``cluster_names``: find peers.
- ``floodsub``: sends messages to all members.
- ``stream_host``, ``delimited``: open and serve streams, and frame their messages.
- ``host``, ``quiet``: import paths of released programs.

Invariant: the ``limits`` bound every message and wait of these protocols.
"""
