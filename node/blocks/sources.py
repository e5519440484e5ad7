"""Asks the members for blocks. Reads use this search, and so do *repairs*: pulls and healings.

Invariants:

1. This peer has checked the hash of each block that is yielded with data.
2. A member that was slow or silent in any search is asked last. A new search never leaves it out.
3. Slow replies reduce the concurrent calls to their member, down to one for reads and one for repairs.
4. Reads and repairs do not wait for each other's calls. The wait for a turn is no part of a call's timeout.
"""

import logging
import math
from collections import Counter, defaultdict
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing
from enum import Enum, StrEnum, auto
from typing import Final, NamedTuple

import trio

from keys.peer_id import PeerID
from node.blocks.serving import read_own
from node.errors import Cause, IPFSError
from node.ipfs.car import Block
from node.ipfs.daemon import IPFSDaemon
from node.pinset.holders import is_holder
from node.rpc.blocks import FULL_REPLY_BYTES, MAX_READ_BLOCKS, READ_BLOCKS, BlocksRequest
from node.rpc.client import RpcClient
from node.rpc.errors import MethodMissing, RpcError, causes_of
from pinstate.pin import Pin

logger = logging.getLogger(__name__)

_FIRST_TRY_S: Final = 3.0
"""A member has this long to reply. It gets a second try of ``_LAST_TRY_S`` if no other has the block."""
_LAST_TRY_S: Final = 15.0
_DOUBTED_S: Final = 30.0
"""How long a failure moves a member back in the order."""
MAX_CALLS: Final = 6
"""The most concurrent calls to one member for each ``Purpose``."""
_PROMPT_S: Final = 0.5
"""A slower reply halves the calls to its member. A member of 0.4 queues Raft's messages behind the blocks."""
_MAX_MISSES: Final = 2
"""After so many replies in a row without the first block, a search asks the member after the others."""


class Purpose(Enum):
    """Why blocks are wanted."""

    READ = auto()
    REPAIR = auto()


class Miss(StrEnum):
    """Why a member has not sent a block."""

    LACKS = "lacks it, or has it with a wrong hash"
    UNREADABLE = "cannot read it"
    UNABLE = "hands out no blocks"
    SILENT = "does not answer"
    LEAF = "was not asked for leaves"


class Reply(NamedTuple):
    """The answers of a member for at least the first of the wanted CIDs."""

    member: PeerID
    answers: list[bytes | Miss]
    error: str = ""
    bytes_per_s: float = 0


class _Source:
    """What all searches know about one member."""

    def __init__(self) -> None:
        self.calls = {purpose: trio.CapacityLimiter(2) for purpose in Purpose}
        self.slow_at = -math.inf
        self.failed_at: dict[Purpose, float] = {}
        """When a last try failed, unless the member has answered since."""
        self.hands_out = False

    def pace(self, took_s: float) -> None:
        self.slow_at = trio.current_time() if took_s > _FIRST_TRY_S else -math.inf
        for calls in self.calls.values():
            count, is_prompt = int(calls.total_tokens), took_s < _PROMPT_S
            calls.total_tokens = min(count + 1, MAX_CALLS) if is_prompt else max(1, count // 2)


class BlockSources:
    """The members, as all searches of one peer see them."""

    def __init__(
        self, own: PeerID, members: Callable[[], Sequence[PeerID]], rpc: RpcClient
    ) -> None:
        self.own = own
        self._members = members
        self._rpc = rpc
        self._known: defaultdict[PeerID, _Source] = defaultdict(_Source)

    def in_order(self, pins: Sequence[Pin]) -> dict[PeerID, bool]:
        """Return this peer and the members, and whether each holds one of ``pins``. Holders come first.

        The others may have the blocks of a new upload, or of a moved pin.
        """
        holds = {m: any(is_holder(m, pin) for pin in pins) for m in (self.own, *self._members())}
        for removed in self._known.keys() - holds.keys():
            del self._known[removed]
        return dict(sorted(holds.items(), key=lambda item: not item[1]))

    def hands_out(self, member: PeerID) -> bool:
        """Tell whether the latest answer of ``member`` came from an IPFS daemon."""
        return self._known[member].hands_out

    async def replies(
        self,
        wanted: Mapping[PeerID, Sequence[bytes]],
        purpose: Purpose,
        ipfs: IPFSDaemon,
        misses: Counter[PeerID],
        *,
        skips_leaves: bool = False,
    ) -> AsyncGenerator[Reply]:
        """Yield replies until ``wanted`` has no CID left. Members without recent failures are asked first.

        The caller reduces ``wanted`` after each reply, and keeps ``misses`` for its whole search.
        """

        def rank(member: PeerID) -> tuple[bool, bool, bool]:
            source = self._known[member]
            has_failed = any(map(_is_recent, source.failed_at.values()))
            return has_failed, misses[member] >= _MAX_MISSES, _is_recent(source.slow_at)

        began_at, retried = trio.current_time(), set[PeerID]()
        while left := [member for member, cids in wanted.items() if cids]:
            member = min(left, key=rank)
            source, reply = self._known[member], Reply(member, [Miss.SILENT])
            request = BlocksRequest(
                list(wanted[member][:MAX_READ_BLOCKS]), purpose is Purpose.READ, skips_leaves
            )
            async with source.calls[purpose]:
                if member != min(left, key=rank):  # It has failed during the wait.
                    continue
                is_last_try = member in retried or _is_recent(source.slow_at)
                # The searches that have waited behind a failed call do not each repeat it.
                if source.failed_at.get(purpose, -math.inf) <= began_at:
                    reply = await self._ask(member, request, ipfs, is_last_try=is_last_try)
                    if reply.answers[0] is Miss.SILENT:
                        if not is_last_try:
                            retried.add(member)
                            continue
                        source.failed_at[purpose] = trio.current_time()
            if isinstance(reply.answers[0], bytes):
                misses[member] = 0
            misses[member] += reply.answers[0] in (Miss.LACKS, Miss.UNABLE)
            yield reply

    async def _ask(
        self, member: PeerID, request: BlocksRequest, ipfs: IPFSDaemon, *, is_last_try: bool
    ) -> Reply:
        source, asked_at = self._known[member], trio.current_time()
        try:
            with trio.fail_after(_LAST_TRY_S if is_last_try else _FIRST_TRY_S):
                if member == self.own:
                    sent = await read_own(ipfs, request)
                else:
                    sent = await READ_BLOCKS.call(self._rpc, member, request, timeout_s=_LAST_TRY_S)
        except MethodMissing:
            source.hands_out = False
            return Reply(member, [Miss.UNABLE])
        except (RpcError, IPFSError, trio.TooSlowError) as error:
            if Cause.WITHHELD in causes_of(error):
                return Reply(member, [Miss.UNABLE], str(error)[:300])
            logger.debug("%s has sent no blocks: %r", member, error)
            source.pace(math.inf)
            return Reply(member, [Miss.SILENT], str(error)[:200])
        took_s = trio.current_time() - asked_at
        # A quick reply without a block says nothing about the speed of the link.
        if took_s >= _PROMPT_S or any(isinstance(data, bytes) for data in sent.blocks):
            source.pace(took_s)
        source.hands_out, source.failed_at = True, {}
        # The sender checks hashes unless it streams. So only streamed bad data shows damage on its disk.
        wrong = Miss.LACKS if request.is_streamed else Miss.UNREADABLE
        answers: list[bytes | Miss] = []
        for cid, data in zip(request.cids, sent.blocks, strict=False):
            if request.skips_leaves and data == b"":
                answers.append(Miss.LEAF)
            elif isinstance(data, bytes):
                answers.append(data if await ipfs.is_intact(cid, data) else wrong)
            else:
                answers.append(Miss.UNREADABLE if data else Miss.LACKS)
        size_bytes = sum(len(answer) for answer in answers if isinstance(answer, bytes))
        return Reply(member, answers, bytes_per_s=size_bytes / max(took_s, 0.001))


class BlockSearch:
    """Fetches blocks in any order. It skips a member after a timeout, or if the member serves no blocks."""

    def __init__(
        self, sources: BlockSources, ipfs: IPFSDaemon, pin: Pin | None, *, asks_own: bool = False
    ) -> None:
        self.unsure: set[PeerID] = set()
        """The members that did not answer, or could not read a block."""
        self.unable: set[PeerID] = set()
        """The members that hand out no blocks: Go peers, releases before 0.4, and stores."""
        self.is_fast = False
        """Whether the latest blocks came so fast that further calls would not hold up Raft's messages."""
        self._sources = sources
        self._ipfs = ipfs
        self._misses: Counter[PeerID] = Counter()
        self._members = sources.in_order([pin] if pin else [])
        if not asks_own:
            del self._members[sources.own]
        self.holders = {member for member, holds in self._members.items() if holds}

    async def find(
        self, cids: Sequence[bytes], *, skips_leaves: bool = False
    ) -> AsyncGenerator[list[Block]]:
        """Yield those of ``cids`` that a member has, a few at a time. Several tasks may do so at once.

        With ``skips_leaves``, a block without links may have empty data.
        """
        wanted = dict.fromkeys(self._members, cids)
        replies = self._sources.replies(
            wanted, Purpose.REPAIR, self._ipfs, self._misses, skips_leaves=skips_leaves
        )
        async with aclosing(replies):
            async for member, answers, _, bytes_per_s in replies:
                found = {}
                for cid, answer in zip(wanted[member], answers, strict=False):
                    if isinstance(answer, bytes):
                        found[cid] = Block(cid, answer)
                    elif answer is Miss.LEAF:
                        found[cid] = Block(cid, b"")
                    elif answer is not Miss.LACKS:
                        (self.unable if answer is Miss.UNABLE else self.unsure).add(member)
                if answers[0] in (Miss.SILENT, Miss.UNABLE):
                    del wanted[member]
                    self._members.pop(member, None)
                    continue
                if found:
                    self.is_fast = bytes_per_s * _PROMPT_S >= FULL_REPLY_BYTES
                wanted[member] = wanted[member][len(answers) :]
                for each, rest in wanted.items():
                    wanted[each] = [cid for cid in rest if cid not in found]
                yield list(found.values())


def _is_recent(moment: float) -> bool:
    return trio.current_time() - moment < _DOUBTED_S
