"""Asks the pin tracker of any member, this peer's included. No other module calls these methods."""

from collections.abc import AsyncGenerator, AsyncIterator, Container, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from typing import Final

import trio
from msgspec import UNSET

from keys.peer_id import PeerID
from node import limits
from node.consensus import Consensus
from node.content.members.go_services import RECOVER, RECOVER_ALL, STATUS, STATUS_ALL
from node.content.members.member_lag import is_lagging
from node.content.members.status_service import Settled, own_statuses, statuses_in
from node.content.members.survey_service import ListsUnusual, list_unusual
from node.content.members.verify_service import verify
from node.ipfs.blocks import RepoStat
from node.ipfs.repo_info import REPO_SIZE
from node.rpc.asking import ask_all, call_each
from node.rpc.client import RpcClient
from node.rpc.errors import MethodMissing, reason_of
from node.rpc.iteration import closing
from node.rpc.methods import PIN_TRACKER_STATUSES, PIN_TRACKER_UNUSUAL, PIN_TRACKER_VERIFY
from node.rpc.remote_method import RemoteMethod
from node.rpc.statuses import MAX_STATUS_PINS, StatusesRequest
from node.rpc.unusual import Answer, Question
from node.rpc.verify import MAX_AGE_S, MAX_VERIFY_PINS, VerifyRequest
from node.space.ipfs_space import IPFSSpace
from node.tracker.interface import CLOCK_CID, PinInfo, PinTracker, TrackerStatus
from node.tracker.verification import Finding, Verification
from node.work.batches import batched
from pinstate.pin import PinMode
from pinstate.state import PinState
from raft_over_libp2p.errors import MalformedMessage

type Stream[T] = AbstractAsyncContextManager[AsyncIterator[T]]

VERIFY_WAIT_S: Final = 1.0
"""For a member to verify a batch. Longer verifications go on, and are asked about again."""
SILENCE_PER_PIN_S: Final = 0.0005
"""A member sends nothing while it checks pins that a filter leaves out. It may take this long for each."""
_VERIFY_PAUSE_S: Final = 0.1
_FINDINGS: Final = {finding.value: finding for finding in Finding}
_CANNOT_VERIFY: Final = Verification(
    Finding.UNSUPPORTED, "a Go peer, or one of release 0.3 or earlier, cannot verify"
)


def silence_s(state: PinState) -> float:
    """Return the time for a member to send its next status of the pins in ``state``."""
    return limits.SURVEY_PAUSE_S + len(state) * SILENCE_PER_PIN_S


def may_be_stored_directly(info: PinInfo, state: PinState) -> bool:
    """Tell whether a listed status needs a second question: Go lists all direct pins as lost."""
    pin = state.get(info.cid) if info.status is TrackerStatus.UNEXPECTEDLY_UNPINNED else None
    return pin is not None and (pin.mode == PinMode.DIRECT or pin.max_depth == 0)


class MemberTrackers:
    """The pin trackers of all members. The methods raise ``CALL_FAILED``.

    A status call raises ``MethodMissing`` only for release 0.1, which holds no content.
    """

    def __init__(
        self, consensus: Consensus, tracker: PinTracker, client: RpcClient, space: IPFSSpace
    ) -> None:
        self._space = space
        self._consensus = consensus
        self._own = consensus.peer_id
        self.own_tracker = tracker
        self._client = client

    async def status(self, peer: PeerID, cid: bytes) -> PinInfo:
        """Return the status of ``cid`` on ``peer``."""
        if peer == self._own:
            return await self.own_tracker.status(cid)
        # A clock gets less time, because the wait for one member makes the times of the others old.
        timeout_s = limits.CONFIRM_S if cid == CLOCK_CID else limits.STATUS_S
        return await self._call(peer, STATUS, cid, timeout_s)

    async def status_pages(
        self, peer: PeerID, cids: Sequence[bytes], *, timeout_s: float
    ) -> AsyncGenerator[list[PinInfo]]:
        """Yield the status of ``cids`` on ``peer`` in their order. Each page may take ``timeout_s``.

        A status may have only the timestamp and the allocations of its pin.
        """

        async def ask(cid: bytes) -> PinInfo:
            with trio.fail_after(timeout_s):
                return replace(await self.status(peer, cid), cid=cid)

        for page in batched(cids, MAX_STATUS_PINS):
            if found := await self._at_once(peer, page, timeout_s):
                yield [each.info for each in found]
                continue
            for few in batched(page, limits.MAX_CONCURRENT_STATUSES):
                yield await call_each(ask, few)

    async def _at_once(
        self, peer: PeerID, cids: Sequence[bytes], timeout_s: float, *, settles: bool = False
    ) -> list[Settled]:
        """Return the requested statuses, or an empty list if ``peer`` needs one request for each CID."""
        if peer == self._own:
            return await own_statuses(self.own_tracker, cids, waits=settles)
        raft = self._consensus.raft
        request = StatusesRequest(
            cids=list(cids),
            index=raft.applied_index,
            settles=settles,
            is_commit_sent=raft.send_commit_promptly(str(peer)) or UNSET,
        )
        try:
            reply = await PIN_TRACKER_STATUSES.call(
                self._client, peer, request, timeout_s=timeout_s
            )
        except MethodMissing:
            return []
        return statuses_in(reply, peer, cids)

    async def recover(self, peer: PeerID, cid: bytes) -> PinInfo:
        """Have ``peer`` retry a failed operation on ``cid``, and return the new status."""
        if peer == self._own:
            return await self.own_tracker.recover(cid)
        return await self._call(peer, RECOVER, cid, limits.STATUS_S)

    async def new_pins(self, peer: PeerID, cids: Sequence[bytes]) -> Sequence[Settled | None]:
        """Return the status of new pins after a short wait for their end. A Go member does not wait.

        None means that the CID must be asked about alone.
        """
        if found := await self._at_once(peer, cids, limits.STATUS_S, settles=True):
            return found
        if len(cids) > 1:
            return [None] * len(cids)
        # A plain status does not say whether the copy is new. A Go member then finds UNSUPPORTED.
        return [Settled(await self.status(peer, cids[0]), must_verify=True)]

    async def repo_stat(self, peer: PeerID, *, timeout_s: float = limits.STATUS_S) -> RepoStat:
        """Return the size of the repository of ``peer``. ``timeout_s`` applies to other members."""
        if peer == self._own:
            return await self._space.repo_stat()
        return await REPO_SIZE.call(self._client, peer, None, timeout_s=timeout_s)

    async def verifications(
        self, asked: Mapping[PeerID, Sequence[bytes]], began: float
    ) -> AsyncGenerator[dict[tuple[PeerID, bytes], Verification]]:
        """Have members verify CIDs, and yield their results about once a second, until none is PENDING.

        A final result is yielded once. The copies of a member that does not answer are NOT_CHECKED.
        """
        pending = dict(asked)
        while pending:
            answers = await ask_all(
                pending, lambda p: self.verify(p, dict.fromkeys(pending[p], began))
            )
            found = {}
            for peer, answer in answers.items():
                for cid in (cids := pending.pop(peer)):
                    if isinstance(answer, Exception):
                        found[peer, cid] = Verification(Finding.NOT_CHECKED, reason_of(answer))
                    else:
                        found[peer, cid] = answer[cid]
                if left := [cid for cid in cids if found[peer, cid].finding is Finding.PENDING]:
                    pending[peer] = left
            yield found
            await trio.sleep(_VERIFY_PAUSE_S if pending else 0)

    async def verify(
        self,
        peer: PeerID,
        began: Mapping[bytes, float],
        *,
        heals: bool = True,
        resumed: Container[bytes] = (),
    ) -> dict[bytes, Verification]:
        """Have ``peer`` verify the CIDs in ``began``, and return the results after a short wait.

        A verification counts if it began at or after the given time on trio's clock. So a call with the
        same times continues the PENDING ones. A member without the method finds UNSUPPORTED.

        The checks of the CIDs in ``resumed`` run even if the member's IPFS daemon has died under them.
        """
        found: dict[bytes, Verification] = {}
        for page in batched(list(began), MAX_VERIFY_PINS):
            now = trio.current_time()
            ages = [(cid, min(max(0.0, now - began[cid]), MAX_AGE_S)) for cid in page]
            some = tuple(cid for cid in page if cid in resumed) or UNSET
            request = VerifyRequest(pins=ages, wait_s=VERIFY_WAIT_S, heals=heals, resumed=some)
            found.update(zip(page, await self._verify(peer, request), strict=True))
        return found

    async def is_lagging(self, peer: PeerID) -> bool:
        """Tell whether the leader knows that ``peer`` lags behind the log."""
        return await is_lagging(peer, self._consensus, self._client)

    async def _verify(self, peer: PeerID, request: VerifyRequest) -> list[Verification]:
        timeout_s = request.wait_s + limits.CONFIRM_S
        try:
            if peer == self._own:
                with trio.fail_after(timeout_s):
                    reply = await verify(self.own_tracker, request)
            else:
                reply = await PIN_TRACKER_VERIFY.call(
                    self._client, peer, request, timeout_s=timeout_s
                )
        except MethodMissing:
            return [_CANNOT_VERIFY] * len(request.pins)
        if len(reply.results) != len(request.pins):
            raise MalformedMessage(f"{len(reply.results)} results for {len(request.pins)} pins")
        return [
            Verification(_FINDINGS.get(finding, Finding.NOT_CHECKED), reason)
            for finding, reason in reply.results
        ]

    async def _call(
        self, peer: PeerID, method: RemoteMethod[bytes, PinInfo], cid: bytes, timeout_s: float
    ) -> PinInfo:
        return replace(await method.call(self._client, peer, cid, timeout_s=timeout_s), peer=peer)

    def statuses(self, peer: PeerID, wanted: TrackerStatus, *, timeout_s: float) -> Stream[PinInfo]:
        """Stream the ``wanted`` statuses of ``peer``. Each may take ``timeout_s``."""
        if peer == self._own:
            return closing(self.own_tracker.status_all(wanted or None))
        return STATUS_ALL.stream(self._client, peer, wanted, timeout_s=timeout_s)

    def recovered(self, peer: PeerID, *, timeout_s: float) -> Stream[PinInfo]:
        """Have ``peer`` retry its failed operations, and stream their new statuses."""
        if peer == self._own:
            return closing(self.own_tracker.recover_all())
        return RECOVER_ALL.stream(self._client, peer, None, timeout_s=timeout_s)

    def unusual(self, peer: PeerID, question: Question) -> Stream[Answer] | None:
        """Stream the unusual statuses of ``peer``. Return None for this peer if its tracker cannot."""
        if peer != self._own:
            timeout_s = limits.SURVEY_PAUSE_S
            return PIN_TRACKER_UNUSUAL.stream(self._client, peer, question, timeout_s=timeout_s)
        if isinstance(self.own_tracker, ListsUnusual):
            return closing(list_unusual(question, self._consensus, self.own_tracker))
        return None
