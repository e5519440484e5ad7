"""Asks the holders for the sizes of their copies (``node.tracker.copy_sizes``), and answers such questions.

Go members, members of release 0.4, and a program's own stores and trackers tell no sizes. A pin has the same
size on all its holders, so one answer is enough.

Each message is msgpack inside one byte string of the RPC. Readers ignore unknown fields.
"""

from collections.abc import AsyncGenerator, Collection, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Annotated, Final, NamedTuple, TypeAlias

import trio
from msgspec import Meta, Struct
from msgspec.structs import replace

from keys.peer_id import PeerID
from node import limits
from node.consensus import Consensus
from node.consensus.interface import pinset_of
from node.pinset.holders import is_holder
from node.pinset.stored_state import look_up
from node.rpc.asking import ask_all, successes
from node.rpc.client import RpcClient
from node.rpc.codecs import EMPTY, message
from node.rpc.errors import MethodMissing
from node.rpc.remote_method import Method, RemoteMethod
from node.rpc.wire import ErrorType
from node.tracker.copy_sizes import CopySizes
from pinstate.pin import Pin

LARGEST_PINS: Final = 10
_LARGEST_COPIES: Final = 32
"""Of each member. Some of its copies may not be in the pinset."""
MAX_SIZED_PINS: Final = 256
"""In one call."""
MAX_MEASURING_S: Final = 2.0
"""A waiting call occupies a slot of the RPC."""

_Sizes: TypeAlias = Annotated[
    dict[bytes, Annotated[int, Meta(ge=0, le=2**53)]], Meta(max_length=MAX_SIZED_PINS)
]


class SizesRequest(Struct, frozen=True, kw_only=True):
    """With ``measures``, the member measures the unknown sizes. It waits up to ``wait_s`` for them."""

    cids: Annotated[list[bytes], Meta(max_length=MAX_SIZED_PINS)]
    measures: bool = False
    wait_s: Annotated[float, Meta(ge=0, le=MAX_MEASURING_S)] = 0.0


class SizesReply(Struct, frozen=True, kw_only=True):
    """The known sizes in bytes, by CID."""

    sizes: _Sizes
    is_pending: bool = False
    """Whether the member still measures some of the others."""


_REQUEST: Final = message("request for sizes", SizesRequest, cids=lambda request: request.cids)
_REPLY: Final = message("sizes of copies", SizesReply, cids=lambda reply: reply.sizes)
STORED_SIZES: Final = RemoteMethod("PinTracker", "StoredSizes", _REQUEST, _REPLY)
LARGEST_COPIES: Final = RemoteMethod("PinTracker", "LargestCopies", EMPTY, _REPLY)


class Sizes(NamedTuple):
    """What the holders have told about a batch of pins. Members are multihashes."""

    by_cid: dict[bytes, int]
    skipped: frozenset[bytes]
    """The members that are not to be asked."""
    failed: set[bytes]
    unable: set[bytes]
    """The holders that never tell sizes."""


@dataclass(eq=False, repr=False)
class StoredSizes:
    """The sizes of the copies on all members."""

    _consensus: Consensus
    _client: RpcClient
    _own: CopySizes | None

    def methods(self) -> dict[str, Method]:
        """Return the RPC methods that other members call."""
        if not (self._own and self._own.tasks):
            return {}
        own = self._consensus.peer_id
        sizes = STORED_SIZES.handler(lambda _, request: self._ask(own, request))
        return sizes | LARGEST_COPIES.handler(lambda *_: self._largest_of(own))

    async def of(self, pins: Sequence[Pin], *, without: Collection[bytes] = ()) -> Sizes:
        """Return the known sizes of a batch of ``pins``. The members ``without`` are not asked."""
        found = Sizes({}, skipped=frozenset(without), failed=set(), unable=set())
        own, request = self._consensus.peer_id, SizesRequest(cids=[])
        await self._ask_holders(pins, [own], found, request)
        await self._ask_holders(pins, self._consensus.peers(), found, request)
        return found

    async def measure(self, pins: Sequence[Pin], found: Sizes) -> AsyncGenerator[None]:
        """Have the holders measure the ``pins`` that ``found`` lacks, and add them. Yield during long waits.

        The holders take turns, so that only one of them reads a whole copy. Each tries once.
        """
        for peer in sorted(self._consensus.peers(), key=lambda p: p != self._consensus.peer_id):
            request = SizesRequest(cids=[], measures=True, wait_s=MAX_MEASURING_S)
            while await self._ask_holders(pins, [peer], found, request):
                request = replace(request, measures=False)
                yield

    async def telling(self) -> set[bytes]:
        """Return the multihashes of the members that tell sizes now."""
        ask = partial(self._ask, request=SizesRequest(cids=[]))
        return {peer.multihash for peer in successes(await ask_all(self._consensus.peers(), ask))}

    async def _ask_holders(
        self, pins: Sequence[Pin], members: Sequence[PeerID], found: Sizes, request: SizesRequest
    ) -> bool:
        """Add to ``found`` what ``members`` tell about the other pins. Tell whether one still measures."""
        unknown = [pin for pin in pins if pin.cid not in found.by_cid]
        requests = {
            peer: replace(request, cids=cids)
            for peer in members
            if peer.multihash not in found.skipped | found.failed | found.unable
            and (cids := [pin.cid for pin in unknown if is_holder(peer, pin)])
        }
        answers = await ask_all(requests, lambda peer: self._ask(peer, requests[peer]))
        for peer, answer in answers.items():
            if isinstance(answer, Exception):
                is_unable = isinstance(answer, MethodMissing)
                (found.unable if is_unable else found.failed).add(peer.multihash)
            else:
                asked = requests[peer].cids
                found.by_cid.update(
                    {cid: answer.sizes[cid] for cid in asked if cid in answer.sizes}
                )
        return any(answer.is_pending for answer in successes(answers).values())

    async def _ask(self, peer: PeerID, request: SizesRequest) -> SizesReply:
        if peer != self._consensus.peer_id:
            timeout_s = request.wait_s + limits.CONFIRM_S
            return await STORED_SIZES.call(self._client, peer, request, timeout_s=timeout_s)
        if not (self._own and self._own.tasks):
            raise MethodMissing("this peer measures no copies", ErrorType.SERVER)
        sizes, is_pending = await self._own.of(
            request.cids, measures=request.measures, wait_s=request.wait_s
        )
        return SizesReply(sizes=sizes, is_pending=is_pending)

    async def largest(self) -> list[tuple[bytes, int]]:
        """Return the CIDs and sizes of the largest pins, of which the members that answer have copies."""
        links = self._consensus.status().links
        connected = [PeerID.parse(peer) for peer, link in links.items() if link.is_connected]
        answers = await ask_all([self._consensus.peer_id, *connected], self._largest_of)
        sizes = {cid: n for reply in successes(answers).values() for cid, n in reply.sizes.items()}
        cids = sorted(sizes, key=lambda cid: (-sizes[cid], cid))[: limits.RECORD_PAGE_PINS]
        await look_up(state := pinset_of(self._consensus), cids)
        return [(cid, sizes[cid]) for cid in cids if cid in state][:LARGEST_PINS]

    async def _largest_of(self, peer: PeerID) -> SizesReply:
        if peer != self._consensus.peer_id:
            timeout_s = limits.OVERVIEW_CALL_S
            return await LARGEST_COPIES.call(self._client, peer, None, timeout_s=timeout_s)
        await trio.lowlevel.checkpoint()
        if not self._own:
            return SizesReply(sizes={})
        # A restored pinset may have a direct pin for a copy that was measured as a recursive one.
        sizes, _ = await self._own.of([cid for cid, _ in self._own.largest(_LARGEST_COPIES)])
        return SizesReply(sizes=sizes)
