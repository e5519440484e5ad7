"""Sends the blocks of stalled pins to holders that do not pull them, such as Go members.

Invariants:

1. This peer sends only content that its IPFS daemon has pinned, and only to a holder that reports it as
   not stored. It checks each hash, as for an upload.
2. It sends nothing to an IPFS daemon that is connected to its own. While the holder's repository grows by
   other means, it sends only pins that have failed.
3. The members begin one after another, and none begins while the holder's repository grows. A later one
   still sends the same blocks if the holder's pin goes on waiting.
4. A push changes no pin. All work follows from the holder's statuses, so a restart loses none.
5. A holder is not asked while the counts of copies are current, and say that it lacks nothing.
6. A failed push is repeated while the holder lacks the pin. No task fails because a member or its IPFS
   daemon is known to be down, because a store takes no blocks, or because this copy is known to be damaged.
7. Each push reads the whole content, and makes the holder read it. So the pauses between the pushes of a
   pin grow to ``pin_recover_interval``. A copy whose check has killed the IPFS daemon is not pushed.
8. A pin that waits for room is not pushed. Its holder gets the blocks by itself when they fit.
"""

import logging
import math
from collections.abc import AsyncGenerator, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

import trio

from keys.peer_id import PeerID
from node import limits
from node.blocks.private_content import PrivateContent
from node.blocks.upload_content import UploadContent
from node.consensus import Consensus
from node.consensus.interface import pinset_of
from node.consensus.services import VERSION
from node.content.counts.counter import CopyCounter
from node.content.members.member_trackers import MemberTrackers, silence_s
from node.content.placement.allocation import nearest_peers
from node.content.transfer.delivery import Delivery, TooFewCopies
from node.errors import Cause, IPFSError
from node.ipfs.daemon import IPFSDaemon
from node.peers.directory import Directory
from node.rpc.errors import CALL_FAILED, MethodMissing, causes_of, reason_of
from node.tracker.interface import TrackerStatus
from node.tracker.limits import PAGE_PINS
from node.tracker.ownership.owned_pins import covers
from node.work.backoff import Backoff
from node.work.queue import LongJobs, WorkQueue
from node.work.task import TaskFailed
from node.work.worker import Worker
from pinstate.cid import cid_text

logger = logging.getLogger(__name__)

_UNSTORED: Final = TrackerStatus.PIN_QUEUED | TrackerStatus.PINNING | TrackerStatus.PIN_ERROR
_REFUSALS: Final = Cause.TAKES_NO_BLOCKS | Cause.NO_ROOM
_MAX_PUSHES: Final = 4096
_MAX_LOOKS: Final = 256
_RETRY: Final = Backoff(2.0, 60.0)
_GO_LOOK_S: Final = 2.0
"""The pause between two listings of the pins that a Go member lacks."""
_PYTHON_LOOK_S: Final = 30.0
"""The same pause for a Python member. That member pulls its blocks, unless it runs an earlier release."""
_LISTED_PIN_S: Final = 0.001
"""Each pin in the pinset adds this to the pause between listings, because Go reads all pins for each."""
_GO_BACKLOG_PIN_S: Final = 0.005
_PYTHON_BACKLOG_PIN_S: Final = 0.1
"""Each pin that a member has listed adds this to the pause, because this peer asks its daemon about it."""
_LACKING_LOOK_S: Final = 30.0
"""The longest pause between two listings while a holder lacks pins that this peer has."""
_CUT_OFF_S: Final = 10.0
"""For this long after a push, the growth of the holder's repository is no sign that it can fetch."""


@dataclass(slots=True)
class _Lack:
    """A pin that a holder lacks, and that this peer has."""

    since: float
    has_failed: bool = False
    is_sent: bool = False


@dataclass(slots=True)
class _Holder:
    looked_at: float
    lacks: dict[bytes, _Lack] = field(default_factory=dict)
    backlog_pins: int = 0
    """The length of its latest list."""
    index: int = 0
    """This peer's applied index when that list began."""
    size_bytes: float = math.inf
    grew_at: float = -math.inf
    pushes: int = 0
    """The number of pushes to this holder that are running."""
    pushed_at: float = -math.inf


@dataclass(frozen=True, slots=True)
class _Root:
    """The ``BlockSource`` of a direct pin."""

    ipfs: IPFSDaemon

    async def blocks(self, root: bytes, /) -> AsyncGenerator[tuple[bytes, bytes]]:
        yield root, await self.ipfs.get_block(root)

    async def check_complete(self, root: bytes, /) -> int:
        await self.ipfs.get_block(root)
        return 1


@dataclass(eq=False, repr=False)
class BlockPushes:
    """Watches the members whose IPFS daemons are not connected to this peer's."""

    _consensus: Consensus
    _trackers: MemberTrackers
    _ipfs: IPFSDaemon
    _directory: Directory
    _private: PrivateContent
    _delivery_of: Callable[[UploadContent], Delivery]
    _counter: CopyCounter
    _kills_daemon: Callable[[bytes], bool]
    _longest_pause_s: float = _RETRY.longest_s

    def __post_init__(self) -> None:
        self._own = self._consensus.peer_id
        self._holders: dict[PeerID, _Holder] = {}
        self._pushes = WorkQueue(
            "block-pushes",
            self._push,
            max_keys=_MAX_PUSHES * _MAX_LOOKS,  # The failing pushes to one holder must not fill it.
            retry=Backoff(_RETRY.first_s, max(_RETRY.longest_s, self._longest_pause_s), growth=4),
            rest_factor=3,
            at_once=8,
            long_jobs=LongJobs(after_s=5.0, at_once=4),
        )
        self._looks = WorkQueue(
            "push-checks",
            self._look,
            max_keys=_MAX_LOOKS,
            retry=_RETRY,
            rest_factor=3,
            at_once=_MAX_LOOKS,
        )
        schedule = Worker(
            "push-schedule", self._queue_looks, interval_s=_GO_LOOK_S, delay_s=_GO_LOOK_S
        )
        has_blocks = self._ipfs.is_configured and not self._ipfs.is_store
        self.tasks = (schedule, self._looks, self._pushes) if has_blocks else ()

    async def _queue_looks(self) -> None:
        now, known = trio.current_time(), self._holders
        others = (peer for peer in self._consensus.peers() if peer != self._own)
        self._holders = {peer: known.get(peer) or _Holder(now) for peer in others}
        for peer, holder in self._holders.items():
            if peer not in self._looks and now >= holder.looked_at + self._pause_s(peer, holder):
                self._looks.add(peer)

    def _pause_s(self, peer: PeerID, holder: _Holder) -> float:
        is_python = self._directory.latest(peer).version == VERSION
        pause_s = is_python * _PYTHON_LOOK_S + len(pinset_of(self._consensus)) * _LISTED_PIN_S
        if is_python:
            pause_s += holder.backlog_pins * _PYTHON_BACKLOG_PIN_S
        elif not holder.lacks and holder.index == self._consensus.raft.applied_index:
            # Only an idle holder gets the longer pause, because a new or lacking pin may need a push.
            pause_s += holder.backlog_pins * _GO_BACKLOG_PIN_S
        return min(pause_s, _LACKING_LOOK_S) if holder.lacks else pause_s

    def _may_lack(self, peer: PeerID) -> bool:
        counts = self._counter.counts
        return (
            counts is None
            or counts.lacking is None
            or counts.age_s > _LACKING_LOOK_S
            or counts.index < self._consensus.raft.applied_index
            or str(peer) in (*counts.lacking, *counts.unknown_members)
        )

    async def _is_apart(self, peer: PeerID) -> bool:
        """Tell whether the IPFS daemon of ``peer`` is another one, and is not connected to this peer's."""
        if not (daemon := self._directory.latest(peer).ipfs.id):
            # A busy daemon may not describe itself in time. That must not cancel the pushes to it.
            raise IPFSError("its IPFS daemon is not known")
        if daemon == self._directory.latest(self._own).ipfs.id:
            return False
        with suppress(IPFSError):  # A daemon that runs offline lists no peers.
            return daemon not in map(str, await self._ipfs.swarm_peers())
        return True

    def _fail_unless_normal(self, peer: PeerID, what: str, error: Exception) -> None:
        are_up = all(self._directory.latest(each).ipfs.id for each in (self._own, peer))
        is_normal = isinstance(error, MethodMissing) or causes_of(error) & _REFUSALS
        if are_up and not is_normal:
            raise TaskFailed(
                f"{self._directory.name_of(peer)} {what}: {reason_of(error)}"
            ) from error
        logger.debug("%s %s: %s", peer, what, error)

    async def _look(self, peers: list[PeerID]) -> None:
        [peer] = peers
        if (holder := self._holders.get(peer)) is None:
            return
        holder.backlog_pins, holder.index = 0, self._consensus.raft.applied_index
        try:
            is_watched = self._may_lack(peer) and await self._is_apart(peer)
            is_watched = is_watched and await self._private.may_get_blocks(peer)
            lacks = await self._lacks(peer, holder) if is_watched else {}
            for cid in holder.lacks:
                if cid not in lacks:
                    self._pushes.discard((peer, cid))
            holder.lacks = lacks
            if lacks:
                await self._note_size(peer, holder)
                self._request(peer, holder)
        except CALL_FAILED as error:
            self._fail_unless_normal(peer, "did not tell which pins it lacks", error)
        holder.looked_at = trio.current_time()

    async def _lacks(self, peer: PeerID, holder: _Holder) -> dict[bytes, _Lack]:
        lacks: dict[bytes, _Lack] = {}
        page: dict[bytes, bool] = {}

        async def keep_own() -> None:
            for cid, mode in (await self._ipfs.pinned_among(list(page))).items():
                if (pin := pinset_of(self._consensus).get(cid)) and covers(mode, pin):
                    lacks[cid] = holder.lacks.get(cid) or _Lack(trio.current_time())
                    lacks[cid].has_failed = page[cid]
            page.clear()

        timeout_s = silence_s(pinset_of(self._consensus))
        async with self._trackers.statuses(peer, _UNSTORED, timeout_s=timeout_s) as infos:
            async for info in infos:
                if info.status & _UNSTORED and not info.has_cause(Cause.NO_ROOM):
                    holder.backlog_pins += 1
                    page[info.cid] = info.status is TrackerStatus.PIN_ERROR
                if len(page) == PAGE_PINS:
                    await keep_own()
                if len(lacks) >= _MAX_PUSHES:
                    break
        await keep_own()
        return lacks

    async def _note_size(self, peer: PeerID, holder: _Holder) -> None:
        stat = await self._trackers.repo_stat(peer)
        if stat.size_bytes > holder.size_bytes:
            holder.grew_at = trio.current_time()
        holder.size_bytes = stat.size_bytes

    def _request(self, peer: PeerID, holder: _Holder) -> None:
        now = trio.current_time()
        senders = {each.multihash for each in (self._own, *self._holders) if each != peer}
        turn = nearest_peers(peer.multihash, senders).index(self._own.multihash)
        stalled_at = now - (1 + turn) * limits.STALLED_PIN_S
        is_cut_off = holder.pushes or now - holder.pushed_at < _CUT_OFF_S
        is_stalled = is_cut_off or holder.grew_at <= stalled_at
        for cid, lack in holder.lacks.items():
            if (peer, cid) in self._pushes:
                continue
            if lack.since <= stalled_at and (lack.has_failed or (is_stalled and not lack.is_sent)):
                self._pushes.add((peer, cid))

    async def _push(self, keys: list[tuple[PeerID, bytes]]) -> None:
        """Send the blocks, and have the pin retried. If it has failed since the last push, only retry it.

        A waiting pin may not notice the blocks, and Go can retry a pin only after it has failed.
        """
        [(peer, cid)] = keys
        holder = self._holders.get(peer)
        if holder is None or (lack := holder.lacks.get(cid)) is None:
            return
        holder.pushes += 1
        try:
            pin = pinset_of(self._consensus).get(cid)
            if pin is None or self._kills_daemon(cid) or (lack.is_sent and not lack.has_failed):
                return
            if is_sent_now := not lack.is_sent:
                source = self._ipfs if pin.max_depth else _Root(self._ipfs)
                delivery = self._delivery_of(UploadContent(cid, self._ipfs, source))
                await delivery.send([peer], 1, is_pinned=False)
                holder.pushed_at, lack.is_sent = trio.current_time(), True
            await self._trackers.recover(peer, cid)
            lack.is_sent, lack.has_failed = is_sent_now, False
        except (TooFewCopies, *CALL_FAILED) as error:
            if not (await self._trackers.status(self._own, cid)).has_cause(Cause.DAMAGED):
                self._fail_unless_normal(peer, f"did not get {cid_text(cid)}", error)
        finally:
            holder.pushes -= 1
        self._pushes.pause((peer, cid))
