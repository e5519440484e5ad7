"""Converts the status of a pin into the result that programs get."""

from __future__ import annotations

from node.api.results import PeerStatus, PinStatus
from node.content.pin_survey import GlobalPinInfo
from node.tracker.interface import TrackerStatus
from pinstate.cid import cid_text


def pin_status_of(info: GlobalPinInfo) -> PinStatus:
    """Return what an HTTP client would read for ``info``."""
    peers = {
        str(peer_id): PeerStatus(
            status=status_text(peer.status),
            peername=peer.peername,
            error=peer.error,
            attempts=peer.attempts,
            ipfs_id=peer.ipfs_id,
        )
        for peer_id, peer in info.peers.items()
    }
    return PinStatus(cid=cid_text(info.cid), name=info.pin.name, peers=peers)


def status_text(status: TrackerStatus) -> str:
    """Return the name of ``status`` in IPFS Cluster's API."""
    return (status.name or "undefined").lower().replace("|", ",")
