"""The result of a survey: the status of all pins on all members, merged by CID.

A survey keeps only what members reported, and one description of each member. Every other status follows
from the pin and that description. ``node.content.status.survey_round`` asks the members, and states when a
member's silence about a pin means that it holds the pin.
"""

from collections.abc import (
    AsyncGenerator,
    Awaitable,
    Callable,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import aclosing
from dataclasses import dataclass
from itertools import chain
from typing import Final, NamedTuple, TypeAlias

import trio

from keys.peer_id import PeerID
from node.content.members.pin_sizes import PinSize
from node.content.placement.orphaned_pins import Orphans
from node.content.status.status_table import Reports, StatusTable
from node.pinset.holders import is_holder
from node.pinset.stored_state import reading
from node.tracker.interface import USUAL, PinInfo, TrackerStatus
from node.work.batches import batched
from pinstate.pin import Pin, PinType
from pinstate.pin_protobuf import decode_pin
from pinstate.state import PinState

_NO_PIN: Final = Pin()
_PAGE_REPORTED: Final = 32
"""A reported pin takes ten times as long as another one."""


@dataclass(frozen=True, slots=True)
class GlobalPinInfo:
    """The status of one CID on all members (``api.GlobalPinInfo`` in IPFS Cluster)."""

    cid: bytes
    pin: Pin
    """The pin in the cluster's pinset; ``Pin()`` if the CID is not in it."""
    peers: Mapping[PeerID, PinInfo]
    size: PinSize | None = None
    """None unless the caller asked for it."""


@dataclass(slots=True, kw_only=True)
class Surveyed:
    """What a survey found out about one member."""

    peer: PeerID
    peername: str = ""
    ipfs_id: str = ""
    ipfs_addresses: tuple[str, ...] = ()
    has_ipfs: bool = True
    failure: str = ""
    """Why the member did not tell all its statuses."""
    omits_usual: bool = False
    """Whether a pin that the member did not report counts as having its usual status."""
    is_proven: bool = False
    """Whether the member has shown that it knows each such pin."""
    is_probed: bool = False
    """Whether it knew the latest pins before it listed all that it lacks. Later changes are not covered."""
    cost_s: float = 0.0
    """The time that its answers took after the probe, without its rests."""

    def info(
        self,
        cid: bytes,
        status: int,
        since: int,
        error: str = "",
        attempts: int = 0,
        is_priority: bool = False,  # noqa: FBT001, FBT002 - the fields of a report
    ) -> PinInfo:
        """Return a status on this member."""
        return PinInfo(
            cid=cid,
            status=TrackerStatus(status),
            since=since,
            peer=self.peer,
            peername=self.peername,
            ipfs_id=self.ipfs_id,
            ipfs_addresses=self.ipfs_addresses,
            error=error,
            attempts=attempts,
            is_priority=bool(is_priority),
            pin=_NO_PIN,
        )


class StatusPage(NamedTuple):
    """Some results of a survey. Both lists may be empty."""

    reported: Sequence[GlobalPinInfo]
    plain: Sequence[tuple[bytes, bytes]] = ()
    """The CID and the protobuf form of pins that no member reported. ``Survey.peers_of`` has their
    statuses. A pin for which it has none is no result."""


@dataclass(slots=True, kw_only=True)
class Survey:
    """The answers of all members. The methods that read the table raise ``ScratchFailed``."""

    state: PinState
    members: Sequence[Surveyed]
    """In the order of their numbers in ``table``."""
    table: StatusTable
    wanted: TrackerStatus | None
    """The statuses to list; None for all."""
    time: int
    """Stands in for times that no member reported."""
    orphans: Orphans | None = None
    """Adds the errors that no member reports."""

    @property
    def needs_scan(self) -> bool:
        """Whether a pin that is not in the table can have a wanted status."""
        if self.wanted is None or self.wanted & USUAL:
            return True
        has_failure = any(member.failure for member in self.members)
        is_stranded = self.orphans is not None and not self.orphans.storing
        return bool(self.wanted & TrackerStatus.CLUSTER_ERROR) and (has_failure or is_stranded)

    def get(self, cid: bytes) -> GlobalPinInfo:
        """Return the wanted statuses of ``cid``."""
        return self._merged(cid, self.table.get(cid), self.state.get(cid))

    def reported(self) -> Iterator[GlobalPinInfo]:
        """Yield the wanted statuses of each CID in the table. A CID may have none."""
        for cid, reports in self.table.by_cid():
            yield self._merged(cid, reports, self.state.get(cid))

    def pages(self) -> Iterator[StatusPage]:
        """Yield all results. Each page takes a few milliseconds at most."""
        if not self.needs_scan:
            yield from map(_page, batched(self.reported(), _PAGE_REPORTED))
            return
        rows = self.table.by_cid()
        ahead = next(rows, None)
        for pins in chain(self.state.pages(), [()]):  # After the last pin, the rest of the table.
            plain, infos = dict(pins), []
            while ahead is not None and (not pins or ahead[0] <= pins[-1][0]):
                cid, reports = ahead
                pin = decode_pin(plain.pop(cid), cid) if cid in plain else None
                infos.append(self._merged(cid, reports, pin))
                ahead = next(rows, None)
                if len(infos) == _PAGE_REPORTED:
                    yield _page(infos)
                    infos = []
            yield _page(infos, list(plain.items()))

    def _merged(self, cid: bytes, reports: Reports, pin: Pin | None) -> GlobalPinInfo:
        infos = {}
        # To find the usual statuses, the members had to report the unwanted ones, too.
        listed = self.wanted if self.wanted and self.wanted & USUAL else None
        for number, member in enumerate(self.members):
            if report := reports.get(number):
                if listed is None or listed.value & report[1]:
                    infos[member.peer] = member.info(*report)
            elif pin and (info := self._unreported(member, pin)):
                infos[member.peer] = info
        return GlobalPinInfo(cid, pin or _NO_PIN, self._with_orphans(pin, infos) if pin else infos)

    def peers_of(self, pin: Pin) -> dict[PeerID, PinInfo]:
        """Return the wanted statuses of a pin that no member reported.

        They depend only on its type, its allocations and its minimum of holders. A usual status
        begins at the pin's timestamp.
        """
        infos = (self._unreported(member, pin) for member in self.members)
        return self._with_orphans(pin, {info.peer: info for info in infos if info})

    def _unreported(self, member: Surveyed, pin: Pin) -> PinInfo | None:
        idle = status_without_asking(member.peer, pin)
        if member.failure:
            status, since = idle or TrackerStatus.CLUSTER_ERROR, self.time
        elif member.omits_usual:
            status = idle or (TrackerStatus.PINNED if member.has_ipfs else TrackerStatus.REMOTE)
            since = pin.timestamp or self.time
        else:
            return None
        if self.wanted is not None and status not in self.wanted:
            return None
        return member.info(pin.cid, status, since, "" if idle else member.failure)

    def _with_orphans(self, pin: Pin, infos: dict[PeerID, PinInfo]) -> dict[PeerID, PinInfo]:
        def failure(peer: PeerID, reason: str) -> PinInfo:
            return self._member(peer).info(pin.cid, TrackerStatus.CLUSTER_ERROR, self.time, reason)

        if self.orphans:
            self.orphans.complete(pin, infos, failure)
        return infos

    def _member(self, peer: PeerID) -> Surveyed:
        return next((each for each in self.members if each.peer == peer), Surveyed(peer=peer))


def _page(infos: Sequence[GlobalPinInfo], plain: Sequence[tuple[bytes, bytes]] = ()) -> StatusPage:
    return StatusPage([info for info in infos if info.peers], plain)


PinSurvey: TypeAlias = AsyncGenerator[tuple[Survey, StatusPage]]
"""The status of all pins on all members, in no fixed order."""


async def survey_pages(ask: Callable[[], Awaitable[Survey]]) -> PinSurvey:
    """Ask the members when the iteration begins, and yield their answers in pages."""
    survey = await ask()
    async with aclosing(survey.table):
        async for page in reading(survey.state, survey.pages()):
            yield survey, page
            await trio.lowlevel.checkpoint()


def status_without_asking(peer: PeerID, pin: Pin) -> TrackerStatus | None:
    """Return the status of ``pin`` on a ``peer`` that has nothing to store; None on a holder."""
    if pin.type == PinType.META:
        return TrackerStatus.SHARDED
    return None if is_holder(peer, pin) else TrackerStatus.REMOTE
