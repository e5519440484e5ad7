"""Converts the status of pins into the results that programs get."""

from collections.abc import AsyncGenerator, Callable, Mapping
from contextlib import aclosing
from functools import lru_cache
from typing import Final

from keys.peer_id import PeerID
from node.api.results import PeerStatus, PinStatus
from node.content.status.survey_result import GlobalPinInfo, PinSurvey, Survey
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate import pin_pb2
from pinstate.cid import cid_text, cid_texts
from pinstate.pin import Pin
from pinstate.pin_protobuf import decode_pin

PIN_TIME: Final = 1
"""In a template, this time stands for the timestamp of the pin. No stored pin has such a fraction."""
_MAX_TEMPLATE_STATUSES: Final = 1024
"""In all templates of one listing. In JSON, a status has the addresses of an IPFS daemon, about 1 KiB."""


class Templates[T]:
    """Converts the statuses of unreported pins once for all pins with the same holders."""

    def __init__(self, survey: Survey, make: Callable[[Pin, Mapping[PeerID, PinInfo]], T]) -> None:
        """``make`` gets one of these pins, and the statuses that they all have."""
        self._survey = survey
        self._make = make
        self._made: dict[tuple[object, ...], T | None] = {}

    def of(self, message: pin_pb2.Pin, least: int) -> T | None:
        """Return the template for a pin that needs ``least`` holders; None if no status is wanted."""
        key = (message.type, least, *message.allocations[:])
        try:
            return self._made[key]
        except KeyError:
            if len(self._made) * len(self._survey.members) >= _MAX_TEMPLATE_STATUSES:
                self._made.clear()
        pin = decode_pin(message.SerializeToString(), message.cid).replace(timestamp=PIN_TIME)
        peers = self._survey.peers_of(pin)
        made = self._made[key] = self._make(pin, peers) if peers else None
        return made


async def pin_statuses(found: PinSurvey) -> AsyncGenerator[list[PinStatus]]:
    """Yield :func:`pin_status_of` all results, in lists that may be empty."""
    templates = None
    async with aclosing(found) as pages:
        async for survey, page in pages:
            templates = templates or Templates(survey, lambda _pin, peers: _peer_statuses(peers))
            statuses = list(map(pin_status_of, page.reported))
            texts = cid_texts([cid for cid, _ in page.plain])
            for text, (_, value) in zip(texts, page.plain, strict=True):
                message = pin_pb2.Pin.FromString(value)
                options = message.options
                if peers := templates.of(message, options.replication_factor_min):
                    statuses.append(PinStatus(cid=text, name=options.name, peers=dict(peers)))
            yield statuses


def pin_status_of(info: GlobalPinInfo) -> PinStatus:
    """Return what an HTTP client would read for ``info``."""
    return PinStatus(
        cid=cid_text(info.cid),
        name=info.pin.name,
        peers=_peer_statuses(info.peers),
        size_bytes=info.size.size_bytes if info.size else None,
    )


def _peer_statuses(peers: Mapping[PeerID, PinInfo]) -> dict[str, PeerStatus]:
    return {
        str(peer_id): PeerStatus(
            status=status_text(peer.status),
            peername=peer.peername,
            error=peer.error,
            attempts=peer.attempts,
            ipfs_id=peer.ipfs_id,
        )
        for peer_id, peer in peers.items()
    }


@lru_cache
def status_text(status: TrackerStatus) -> str:
    """Return the name of ``status`` in IPFS Cluster's API."""
    return (status.name or "undefined").lower().replace("|", ",")
