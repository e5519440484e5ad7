"""``cluster.follower_mode``: a peer that initiates no change of the pinset.

As in Go, such a peer still votes, stores the pins that are allocated to it, and changes the members. As a
leader it commits the writes of other members. It refuses a write before it does any part of it.
"""

from __future__ import annotations


class FollowerMode(Exception):
    """Nothing was done, because this peer is in follower mode."""

    def __init__(self) -> None:
        # The first two sentences are the text of IPFS Cluster.
        super().__init__(
            "this peer is configured to be in follower mode. Write operations are disabled. "
            "Nothing was changed; ask another member"
        )
