"""Stores in memory, and the arguments of peers that use only loopback."""

from __future__ import annotations

from node import ContentStore
from pinstate import cid_text, raw_sha256_cid

ANY_PORT = "/ip4/127.0.0.1/tcp/0"
SETTINGS = {
    "cluster.mdns_interval": "0s",
    "consensus.raft.heartbeat_timeout": "500ms",
    "consensus.raft.election_timeout": "500ms",
}


def cid(name: object) -> str:
    return cid_text(raw_sha256_cid(str(name).encode()))


class SetStore(ContentStore):
    def __init__(self) -> None:
        self.cids: set[str] = set()

    def pin(self, cid: str) -> None:
        self.cids.add(cid)

    def unpin(self, cid: str) -> None:
        self.cids.remove(cid)

    def list(self) -> list[str]:
        return list(self.cids)

    def free_bytes(self) -> int:
        return 10**9


def local(store: object = None, **arguments: object) -> dict[str, object]:
    """Return the arguments of ``ClusterPeer.open`` for a peer with ``store``."""
    settings = SETTINGS | arguments.pop("settings", {})
    return {"listen": ANY_PORT, "store": store or SetStore(), "settings": settings} | arguments
