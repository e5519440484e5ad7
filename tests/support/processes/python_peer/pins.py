"""The commands of mode ``cluster``, like the Go peer's ``pins.go``."""

from datetime import datetime
from typing import Any

from keys.peer_id import PeerID
from node.consensus import Consensus
from pinstate.cid import parse_cid
from pinstate.pin import Pin
from pinstate.pin_protobuf import encode_pin
from pinstate.state import PinState
from tests.support.processes.python_peer.console import CommandFailed
from tests.support.processes.python_peer.server import Server


class PinCommands:
    def __init__(self, server: Server) -> None:
        self._component = server.consensus

    @property
    def _consensus(self) -> Consensus:
        if self._component is None:
            raise CommandFailed("mode raft has no pins")
        return self._component

    async def log_pin(self, pin: dict[str, Any]) -> None:
        await self._consensus.log_pin(_pin(pin))

    async def log_unpin(self, pin: dict[str, Any]) -> None:
        await self._consensus.log_unpin(_pin(pin))

    async def log_if_unchanged(
        self, changes: list[list[dict[str, Any] | None]]
    ) -> dict[str, object]:
        pins = [(_pin(old) if old else None, _pin(new) if new else None) for old, new in changes]
        return {"done": await self._consensus.log_if_unchanged(pins)}

    async def synced_pinset(self) -> dict[str, object]:
        await self._consensus.wait_for_sync()
        return await self.pinset()

    async def rollback(self, pins: list[dict[str, Any]]) -> None:
        await self._consensus.rollback(PinState(map(_pin, pins)))

    async def pinset(self) -> dict[str, object]:
        pins = self._consensus.state().list()
        return {
            "pins": [
                {"cid": pin.cid_text, "stored": encode_pin(pin).hex(), "pin": {"name": pin.name}}
                for pin in pins
            ]
        }

    async def add_peer(self, peer: str) -> None:
        await self._consensus.add_peer(PeerID.parse(peer))

    async def rm_peer(self, peer: str) -> None:
        await self._consensus.rm_peer(PeerID.parse(peer))

    # -- operations 3 and 4 (rule 13), which IPFS Cluster 1.x does not have

    async def log_add_peer(self, address: str) -> None:
        await self._consensus.log_add_peer(address)

    async def log_rm_peer(self, peer: str) -> None:
        await self._consensus.log_rm_peer(PeerID.parse(peer))


def _pin(fields: dict[str, Any]) -> Pin:
    """Decode a pin from IPFS Cluster's JSON. Fields that the tests do not use are ignored."""
    return Pin.of(
        parse_cid(fields["cid"]),
        name=fields.get("name", ""),
        replication_factor_min=fields.get("replication_factor_min", 0),
        replication_factor_max=fields.get("replication_factor_max", 0),
        metadata=fields.get("metadata"),
        timestamp=_unix_ns(fields.get("timestamp")),
        expire_at=_unix_ns(fields.get("expire_at")),
    )


def _unix_ns(text: str | None) -> int | None:
    return None if text is None else int(datetime.fromisoformat(text).timestamp()) * 10**9
