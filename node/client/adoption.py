"""The route that hands a member's own copy over to the cluster."""

from __future__ import annotations

from node.client.daemons import pin_path


def adopt_path(item: str) -> str:
    """Return the API's path that adopts a CID or an IPFS path."""
    return "/raft/adopt" + pin_path(item).removeprefix("/pins")
