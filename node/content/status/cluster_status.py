"""Asks the members what they do about pins."""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import aclosing
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

import trio

from keys.peer_id import PeerID
from node import limits
from node.consensus import Consensus
from node.consensus.interface import pinset_of
from node.consensus.loading import until_loaded
from node.content.members.holders import Holders, Inquiry
from node.content.members.member_trackers import MemberTrackers
from node.content.members.pin_sizes import PinSizes
from node.content.placement.copy_rules import (
    FETCHING,
    as_holder_of,
    is_other_version,
    is_without_ipfs,
    with_failure_shown,
)
from node.content.placement.orphaned_pins import Orphans
from node.content.status.shards import needed_parts
from node.content.status.survey_result import (
    GlobalPinInfo,
    PinSurvey,
    status_without_asking,
    survey_pages,
)
from node.content.status.surveyor import Surveyor
from node.errors import IPFSError
from node.ipfs.daemon import IPFSDaemon
from node.pinset.search import PinIndex
from node.rpc.asking import ask_all
from node.rpc.errors import MethodMissing, reason_of
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate.cid import cid_text
from pinstate.pin import Pin, PinType
from raft_over_libp2p.raft.single_error import single_error

CATCH_UP_S: Final = 1.0
"""For a holder and this peer to reach the same version of a pin. A follower learns of a commit late."""
_CATCH_UP_PAUSE_S: Final = 0.05


@dataclass(eq=False, repr=False)
class ClusterStatus:
    """The status of the cluster's pins, as any member can read it."""

    _consensus: Consensus
    _trackers: MemberTrackers
    _holders: Holders
    _sizes: PinSizes
    _surveyor: Surveyor
    _ipfs: IPFSDaemon

    @property
    def index(self) -> PinIndex:
        """Searches in this peer's own copy of the pinset."""
        return self._consensus.index

    def find(self, cid: bytes) -> Pin | None:
        """Return the pin of ``cid`` in this peer's own copy of the pinset."""
        return pinset_of(self._consensus).get(cid)

    async def status(
        self, cid: bytes, *, is_local: bool = False, failures: Mapping[PeerID, str] | None = None
    ) -> GlobalPinInfo:
        """Return what the members that hold ``cid`` do about it, or only this peer.

        A member that does not answer gets the status CLUSTER_ERROR with the reason. So does a holder
        that left the cluster or has no IPFS daemon. All members are asked about a CID that is not in the
        pinset, because any of them may still hold it. If no member stores some part of a sharded
        file, the status of this peer reports that part. The members in ``failures`` are known not
        to answer, and are not asked.
        """
        return await self._ask_holders(cid, self._trackers.status, is_local, failures)

    async def sized_status(self, cid: bytes, *, is_local: bool = False) -> GlobalPinInfo:
        """Return :meth:`status` with the size of the pin. Both are asked for at the same time."""
        infos: list[GlobalPinInfo] = []

        async def ask() -> None:
            infos.append(await self.status(cid, is_local=is_local))

        with single_error():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(ask)
                size = await self._sizes.of(self.find(cid), is_local=is_local)
        return replace(infos[0], size=size)

    async def recover(self, cid: bytes, *, is_local: bool = False) -> GlobalPinInfo:
        """Have the members that hold ``cid`` retry failed operations, and return the new status."""
        return await self._ask_holders(cid, self._trackers.recover, is_local)

    def status_all(
        self,
        wanted: TrackerStatus | None = None,
        *,
        is_local: bool = False,
        most: int | None = None,
    ) -> PinSurvey:
        """Iterate over the status of all pins, or of those with a ``wanted`` status on a member.

        ``Surveyor.statuses`` describes the arguments.
        """
        return survey_pages(partial(self._surveyor.statuses, wanted, is_local=is_local, most=most))

    def recover_all(self, *, is_local: bool = False) -> PinSurvey:
        """Have all members retry failed operations, and iterate over the new status of these pins."""
        return survey_pages(partial(self._surveyor.recover, is_local=is_local))

    async def _ask_holders(
        self,
        cid: bytes,
        call: Callable[[PeerID, bytes], Awaitable[PinInfo]],
        is_local: bool,  # noqa: FBT001 - passed on from public methods
        failures: Mapping[PeerID, str] | None = None,
    ) -> GlobalPinInfo:
        """Ask the holders of ``cid`` for its status. The other members need not be asked."""
        await until_loaded(self._consensus, [cid])
        own = self._consensus.peer_id
        pin = self.find(cid)
        members = [own] if is_local else self._consensus.peers()
        idle = {peer: pin and status_without_asking(peer, pin) for peer in members}
        infos = {
            peer: self._info_of(peer, cid, idle[peer] or TrackerStatus.UNPINNED) for peer in members
        }
        asked = [peer for peer in members if is_local or not idle[peer]]

        def failure(peer: PeerID, reason: str) -> PinInfo:
            return self._info_of(peer, cid, TrackerStatus.CLUSTER_ERROR, reason)

        async def ask(peer: PeerID) -> PinInfo:
            if failures and peer in failures:
                return failure(peer, failures[peer])
            report = await call(peer, cid)
            if pin and not is_local and is_other_version(report, pin):
                report = await self._caught_up(peer, pin, report)
            return with_failure_shown(report)

        for peer, answer in (await ask_all(asked, ask)).items():
            if not isinstance(answer, Exception):
                infos[peer] = answer
            elif pin or not isinstance(answer, MethodMissing):
                infos[peer] = failure(peer, reason_of(answer))
        if pin and not is_local:
            without_ipfs = [peer for peer in asked if is_without_ipfs(infos[peer])]
            infos |= {peer: as_holder_of(pin, infos[peer]) for peer in asked}
            Orphans(own, members, without_ipfs).complete(pin, infos, failure)
            if pin.type == PinType.META:
                infos[own] = self._info_of(own, cid, *await self._status_of_parts(pin))
        return GlobalPinInfo(cid, pin or Pin(), infos)

    async def _caught_up(self, peer: PeerID, pin: Pin, report: PinInfo) -> PinInfo:
        """Ask ``peer`` again until it reports ``pin``, and return its last report.

        Its copy of another version does not count: that version may be direct, or the holder may be about
        to apply an unpin. But it counts for the version that this peer has by now, if the modes are equal.
        """
        with trio.move_on_after(CATCH_UP_S):
            while True:
                # This call has a Python member apply the log first.
                asking = self._trackers.status_pages(peer, [pin.cid], timeout_s=limits.STATUS_S)
                async with aclosing(asking) as pages:
                    [report] = await anext(pages)
                if is_other_version(report, pin):
                    latest = self.find(pin.cid)
                    if latest and latest.mode == pin.mode and not is_other_version(report, latest):
                        return replace(report, pin=pin)
                elif not report.status & FETCHING:  # A Go member fetches each version, if briefly.
                    break
                await trio.sleep(_CATCH_UP_PAUSE_S)
        return report

    async def _status_of_parts(self, root: Pin) -> tuple[TrackerStatus, str]:
        """Return the status and the error text of the sharded file ``root``.

        The status is SHARDED if each part is stored on at least one member. Otherwise it describes the
        first part that is not: PINNING while a member fetches that part, and else CLUSTER_ERROR.
        """
        try:
            cids = await needed_parts(root, pinset_of(self._consensus), self._ipfs)
        except IPFSError as error:
            return TrackerStatus.CLUSTER_ERROR, f"its parts were not checked: {error}"
        parts = []
        for cid in cids:
            part = self.find(cid)
            if part is None or part.type == PinType.META:
                return TrackerStatus.CLUSTER_ERROR, f"its part {cid_text(cid)} is not in the pinset"
            parts.append(part)
        copies = await self._holders.reporting(parts, Inquiry())
        for part in (part for part in parts if not copies[part.cid]):
            infos = (await self.status(part.cid)).peers.values()
            if any(info.status is TrackerStatus.PINNED for info in infos):
                continue
            # The part is in the pinset, so a member that reports UNPINNED lags behind the log.
            if any(info.status & (FETCHING | TrackerStatus.UNPINNED) for info in infos):
                return TrackerStatus.PINNING, ""
            reasons = "".join(f"; {i.peername or i.peer}: {i.error}" for i in infos if i.error)
            problem = f"no member reports its part {part.cid_text} as stored{reasons}"
            return TrackerStatus.CLUSTER_ERROR, problem
        return TrackerStatus.SHARDED, ""

    def _info_of(self, peer: PeerID, cid: bytes, status: TrackerStatus, error: str = "") -> PinInfo:
        """Return a status that ``peer`` did not report itself."""
        return self._surveyor.described(peer).info(cid, status, self._surveyor.clock(), error)
