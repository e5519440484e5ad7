"""Tells whether a peer's Kubo can publish the content that it gets. Go peers lack this method.

A peer that is not a member yet may ask, too, because it must know before it joins.
"""

from typing import Final, Literal

from msgspec import Struct

from node.rpc.codecs import EMPTY, message
from node.rpc.remote_method import RemoteMethod


class IPFSNetwork(Struct, frozen=True):
    """Where a peer keeps content."""

    kubo: Literal["private", "other", "none"]
    """``private`` is a private managed Kubo. No peer can tell whether an ``other`` Kubo is public."""
    allows_public_kubos: bool = False
    is_chosen: bool = True
    """False if the peer has a private Kubo only because that is the default."""

    @property
    def withholds(self) -> bool:
        """Whether the peer gives no content to members with an ``other`` Kubo."""
        return self.kubo == "private" and not self.allows_public_kubos


IPFS_NETWORK: Final = RemoteMethod(
    "Cluster", "IPFSNetwork", EMPTY, message("IPFS network", IPFSNetwork)
)
