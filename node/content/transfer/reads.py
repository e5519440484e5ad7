"""Gives a read the blocks below a root of the pinset, on any member.

Invariants:

1. A read begins only at a root in this peer's pinset, or at a link that was served below such a root.
   Each read looks the root up, whatever earlier reads have kept. An expired pin counts until it is removed.
2. ``NotPinned`` is raised only in sync with a leader. A root that this peer knows needs no leader.
3. A direct pin covers only its root block.
"""

from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, closing, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import cache
from typing import Final

import trio

from keys.peer_id import PeerID
from node.account.space import SpaceAccount
from node.blocks.read_search import ReadSearch
from node.blocks.sources import BlockSources
from node.consensus import Consensus
from node.consensus.interface import pinset_of
from node.content.cluster_pins import NotPinned
from node.content.members.member_trackers import MemberTrackers
from node.content.status.shards import list_shards
from node.content.transfer.read_ahead import ReadAhead
from node.errors import IPFSError
from node.ipfs.blocks import cid_versions
from node.ipfs.daemon import IPFSDaemon
from node.rpc.errors import CALL_FAILED
from node.tracker.interface import TrackerStatus
from node.tracker.verification import Finding
from node.unixfs.blocks import Blocks
from node.unixfs.memory import Budget, Share
from node.unixfs.recent import FolderIndex, Recent, ServedLinks, fingerprint
from node.work.backoff import Backoff
from node.work.queue import WorkQueue
from node.work.task import TaskFailed, run_all
from pinstate.cid import cid_text
from pinstate.pin import Pin, PinType
from raft_over_libp2p.errors import NoLeader, ProposalRefused

_SYNC_S: Final = 5.0
_MAX_NETWORK_SEARCHES: Final = 32
_PROBE: Final = b"\x01\x55\x00\x00"
"""``bafkqaaa``, the empty inline block. Clients ask for it to recognise a gateway, so it needs no pin."""
_MAX_COPIES: Final = 256
"""At most this many reported copies are tracked. Further damage is left to a later read or the scrub."""
_VERIFY_S: Final = 3600.0


class NotCovered(NotPinned):
    """No pin covers the block that a read asks for."""

    def __init__(self, message: str) -> None:
        super().__init__()
        self.args = (message,)


@dataclass(eq=False, repr=False)
class HeldBlocks:
    """The blocks that the cluster holds. Reads work while :meth:`run` does."""

    _consensus: Consensus
    _ipfs: IPFSDaemon
    _account: SpaceAccount
    _sources: BlockSources
    _trackers: MemberTrackers
    _name_of: Callable[[PeerID], str]

    def __post_init__(self) -> None:
        self.budget = Budget()
        self._folders = Recent[FolderIndex]()
        self._served = Recent[ServedLinks]()
        self._repair = ReadRepair(self._trackers)
        self.tasks = self._repair.tasks
        self._searches = trio.CapacityLimiter(_MAX_NETWORK_SEARCHES)
        self._is_running = trio.Event()
        self._nursery: trio.Nursery

    async def run(self) -> None:
        """Run ``tasks`` and the fetches of all reads until cancelled."""
        async with trio.open_nursery() as self._nursery:
            self._is_running.set()
            await run_all(self.tasks)

    @asynccontextmanager
    async def below(self, root: bytes) -> AsyncIterator[Blocks]:
        """Yield the blocks for one read below ``root``. Their methods raise ``IPFSError``.

        The caller limits the number of its reads, because each takes memory beside the budget.

        Raises:
            NotPinned: neither version of ``root`` is in the pinset or among the links served below a pin.
            NoLeader, ProposalRefused: this peer lacks the pin, but its pinset may be old.

        """
        pins = [] if root == _PROBE else await self._pins_of(root)
        pinned = pins[0].cid if pins else root
        await self._is_running.wait()
        is_direct = all(map(_is_direct, pins))

        def check(cid: bytes) -> None:
            if is_direct and cid not in cid_versions(root):
                raise NotCovered("the pin is direct, so the cluster holds only its root block")

        for meta in [pin for pin in pins if pin.type == PinType.META]:
            pins.remove(meta)
            pins += await self._shards_of(meta)
        with self._reading(pins, check) as blocks:
            # What other reads have kept would lead past the root block of a direct pin.
            shared = replace(blocks, pinned=pinned, folders=self._folders, served=self._served)
            yield blocks if is_direct else shared

    @contextmanager
    def _reading(
        self, pins: Sequence[Pin], check: Callable[[bytes], None] = lambda _cid: None
    ) -> Iterator[Blocks]:
        search = ReadSearch(
            self._sources,
            self._ipfs,
            self._account,
            pins,
            self._searches,
            self._name_of,
            self._report,
        )
        with (
            closing(Share(self.budget)) as memory,
            closing(ReadAhead(search.fetch, check, self._nursery, memory)) as ahead,
        ):
            yield Blocks(ahead.get, memory)

    def _report(self, holder: PeerID, cid: bytes) -> None:
        if (pin := self._get(cid)) and pin.type != PinType.META:
            self._repair.add(holder, cid)

    async def _pins_of(self, root: bytes) -> list[Pin]:
        if all(map(_is_direct, pins := self._find(root))):
            pins = self._pins_above(root) or pins
        if not pins:
            try:  # Another member may just have acknowledged the pin.
                await self._consensus.wait_for_sync(timeout_s=_SYNC_S)
            except NoLeader as error:
                if not self._find(root):
                    raise NoLeader(
                        f"this peer has no pin of {cid_text(root)}, and no leader confirms that"
                    ) from error
            except ProposalRefused:
                if not self._find(root):
                    raise
            if not (pins := self._find(root)):
                raise NotCovered(
                    f"{NotPinned()}. If {cid_text(root):.200} lies in a pinned folder, ask for "
                    "ROOT/path: the CID of that pin, and then the names that `raft-node ls ROOT` shows"
                )
        return pins

    def _pins_above(self, cid: bytes) -> list[Pin]:
        """Return the recursive pins of a root below which a link to ``cid`` was served."""
        wanted, find = set(map(fingerprint, cid_versions(cid))), cache(self._find)
        for key, (pinned, links) in self._served:
            if not (links.isdisjoint(wanted) or all(map(_is_direct, find(pinned)))):
                self._served.use(key)
                return find(pinned)
        return []

    def _get(self, cid: bytes) -> Pin | None:
        return pinset_of(self._consensus).get(cid)

    def _find(self, root: bytes) -> list[Pin]:
        return list(filter(None, map(self._get, cid_versions(root))))

    async def _shards_of(self, meta: Pin) -> list[Pin]:
        """Return the pins that hold a sharded file. If they are unknown, any member may hold a block."""

        async def read_links(cid: bytes) -> list[bytes]:
            return await self._ipfs.links_in(cid, await blocks.get(cid))

        shards: list[Pin] = []
        if dag := self._get(meta.reference or b""):
            with suppress(IPFSError), self._reading([dag]) as blocks:
                cids = await list_shards(dag, self._get, read_links)
                shards = list(filter(None, map(self._get, cids)))
        return shards or [meta.replace(type=PinType.SHARD, replication_factor_min=-1)]


def _is_direct(pin: Pin) -> bool:
    return pin.max_depth == 0 and pin.type != PinType.META


class ReadRepair:
    """Has a holder verify and heal its copy after a read has reported a missing block there.

    Invariants:

    1. A report marks nothing. Only the holder's own verification finds damage.
    2. Only a copy with the status PINNED is verified: not one that is still fetched, or is known to be
       damaged.
    3. Each attempt needs a new report. So a holder that has gone down does not keep the task failing.
    """

    def __init__(self, trackers: MemberTrackers) -> None:
        self._trackers = trackers
        self._reported: set[tuple[PeerID, bytes]] = set()
        self._queue = WorkQueue(
            "read-repair",
            self._verify,
            errors=CALL_FAILED,
            max_keys=_MAX_COPIES,
            retry=Backoff(2.0, 30.0),
            rest_factor=10,
            at_once=_MAX_COPIES,
        )
        self.tasks = (self._queue,)

    def add(self, holder: PeerID, cid: bytes) -> None:
        """Note that ``holder`` has not sent a block that the pin of ``cid`` covers."""
        if self._queue.add((holder, cid)):
            self._reported.add((holder, cid))

    async def _verify(self, copies: list[tuple[PeerID, bytes]]) -> None:
        holder, cid = copy = copies[0]
        if copy not in self._reported:
            # No read has reported this copy since its last attempt. Returning without a retry makes
            # the queue forget the copy's backoff, so a later report is verified at once.
            return
        self._reported.remove(copy)
        began_at = trio.current_time()
        with trio.move_on_after(_VERIFY_S):
            if (await self._trackers.status(holder, cid)).status is TrackerStatus.PINNED:
                async for found in self._trackers.verifications({holder: [cid]}, began_at):
                    result = found[copy]
                if result.finding is Finding.NOT_CHECKED:
                    raise TaskFailed(f"{holder} has not verified {cid_text(cid)}: {result.reason}")
        self._queue.retry(copy)
