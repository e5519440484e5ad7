"""What an upload at ``OWN`` sees of its IPFS daemon, its tracker and the two other members."""

import math
from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass, field

import trio

from keys.peer_id import PeerID
from node.blocks.admission import OFFER, Acceptance
from node.content.members.receivers import ABSENT_BLOCKS, BlockCids
from node.content.members.status_service import Settled, reply_with
from node.content.members.verify_service import verify
from node.content.parts import ContentParts
from node.errors import IPFSError
from node.ipfs.blocks import RepoStat
from node.ipfs.repo_info import encode_repo_stat
from node.rpc.client import MissingMethods
from node.rpc.errors import CallNotSent, CallOutcomeUnknown, RemoteError
from node.rpc.limits import MAX_STREAM_MESSAGE_BYTES
from node.rpc.methods import (
    PIN_TRACKER_RECOVER,
    PIN_TRACKER_STATUSES,
    PIN_TRACKER_VERIFY,
    REPO_STAT,
)
from node.rpc.peer_description import IPFSDescription, PeerDescription
from node.rpc.pin_status import encode_pin_info
from node.rpc.statuses import STATUSES_REPLY, STATUSES_REQUEST
from node.rpc.verify import VERIFY_REPLY, VERIFY_REQUEST
from node.rpc.wire import ErrorType, ObjectReader, ServiceID, decode_bytes, decode_object, read_map
from node.tracker.interface import PinInfo, TrackerStatus
from node.tracker.verification import Finding, Verification
from pinstate.cid import cid_text, raw_sha256_cid
from pinstate.go_msgpack import read_bytes
from pinstate.pin import Pin
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD, Consensus, Member, MetricStore
from tests.support.node.fakes import FakeIPFS


@dataclass
class Holder:
    """Another member. It reports a pin as stored when it has all blocks."""

    blocks: set[bytes] = field(default_factory=set)
    block_s: float = 0.0
    fetch_s: float = math.inf
    """When its IPFS daemon has fetched the content by itself."""
    calls: list[ServiceID] = field(default_factory=list)
    is_go: bool = False
    is_connected: bool = False
    is_down: bool = False
    is_hanging: bool = False
    is_queued: bool = False
    is_full: bool = False
    has_daemon: bool = True
    is_known_as_failed: bool = False
    collections: int = 0
    """How often garbage collection removes the blocks before they are pinned."""
    resets: int = 0
    """How many streams it resets."""
    stuck_until_s: float = 0.0
    """Until then its pin ignores new blocks. Then the pin fails until it is recovered."""
    earlier: Pin | None = None
    """The pin that it reports, if it lags."""
    had_pin: bool = False
    """Whether its IPFS daemon had the pin before the upload."""
    finding: Finding = Finding.WHOLE
    verified_at_s: float = 0.0
    """Until then its verification is pending."""
    verifications: int = 0
    offer_s: float = 0.0
    wants_push: bool = False
    offer_errors: list[str] = field(default_factory=list)
    """Its answers to the first offers."""
    stream_error: str = ""
    received: int = 0
    """The number of blocks that were sent to it."""

    def is_newly_pinned(self, _cid: bytes) -> bool:
        return not self.had_pin

    async def verify(self, cids, *, max_age_s: float, wait_s: float, heals: bool):
        self.verifications += 1
        await trio.sleep_until(min(self.verified_at_s, trio.current_time() + wait_s))
        is_done = trio.current_time() >= self.verified_at_s
        finding = self.finding if is_done else Finding.PENDING
        return dict.fromkeys(cids, Verification(finding, "a reason"))

    async def answer_offer(self) -> bytes:
        await trio.sleep(self.offer_s)
        if self.offer_errors:
            raise RemoteError(self.offer_errors.pop(0), ErrorType(0))
        return OFFER.reply.encode(Acceptance(wants_push=self.wants_push))

    def absent_among(self, argument: bytes) -> bytes:
        held = {read_bytes(read_map(decode_object(block))["c"]) for block in self.blocks}
        absent = [cid for cid in ABSENT_BLOCKS.argument.decode(argument).cids if cid not in held]
        return ABSENT_BLOCKS.reply.encode(BlockCids(absent))

    async def reach(self, timeout_s: float) -> None:
        await trio.sleep(timeout_s if self.is_hanging else 0)
        if self.is_down or self.is_hanging:
            raise CallNotSent("cannot connect")
        if not self.has_daemon:
            raise RemoteError("no IPFS daemon answers", ErrorType(0))


@dataclass
class Cluster(FakeIPFS):
    """Stands in for the IPFS daemon, upload_pins, tracker, RPC client and directory."""

    pinning = ()
    is_configured = True
    is_store = False

    consensus: Consensus = field(default_factory=Consensus)
    monitor: MetricStore = field(default_factory=lambda: MetricStore({OTHER: 3, THIRD: 2, OWN: 1}))
    holders: dict[PeerID, Holder] = field(
        default_factory=lambda: {OTHER: Holder(), THIRD: Holder()}
    )
    block_count: int = 3
    lost: set[bytes] = field(default_factory=set)
    """Roots whose last block is missing."""
    kept: list[tuple[bool, bool]] = field(default_factory=list)
    """Whether this peer's pinset had the CID at the start and at the end of each temporary pin."""
    keep_s: float = 0.0
    """How long this peer's IPFS daemon needs for the temporary pin."""
    largest_batch: int = 0
    own: Holder = field(default_factory=lambda: Holder(finding=Finding.NOT_CHECKED))
    """What this peer's tracker finds."""
    altered: set[bytes] = field(default_factory=set)
    """The data of the blocks that have a wrong hash on this peer's IPFS daemon."""
    blocks_read: int = 0
    missing: MissingMethods = field(default_factory=MissingMethods)

    def is_newly_pinned(self, cid: bytes) -> bool:
        return self.own.is_newly_pinned(cid)

    async def verify(self, cids, **options):
        found = await self.own.verify(cids, **options)
        if self.own.finding is Finding.HEALED:
            self.altered.clear()
            self.lost.clear()
        return found

    def is_recorded(self, _cid: bytes) -> bool:
        return False

    async def is_intact(self, _cid: bytes, data: bytes) -> bool:
        self.blocks_read += 1
        return data not in self.altered

    async def find_fault(self, _root: bytes, *, is_recursive: bool) -> None:
        return None

    async def remove_if_altered(self, cid: bytes) -> None:
        if self.own.had_pin:
            raise IPFSError("pinned via another block")
        self.altered = {data for data in self.altered if raw_sha256_cid(data) != cid}

    def content(self, ipfs=None, **options) -> ContentParts:
        parts = Member(self.consensus, self.monitor, self, self, self, ipfs or self).content(
            **{"upload_pins": self} | options
        )
        # A member's first write after a start waits for the other voters' clocks. These tests count the calls
        # and the delays of later uploads, so they turn that wait off. ``test_clocks.py`` covers it.
        parts.clocks.pin_clock.compare = None
        return parts

    def copies(self) -> set[PeerID]:
        return {peer for peer, h in self.holders.items() if len(h.blocks) >= self.block_count}

    async def blocks(self, root: bytes) -> AsyncIterator[tuple[bytes, bytes]]:
        for number in range(self.block_count):
            yield raw_sha256_cid(b"%d" % number), b"%d" % number
        await self.check_complete(root)

    async def absent_among(self, _cids: Sequence[bytes]) -> set[bytes]:
        return set()

    async def get_block(self, _cid: bytes) -> bytes:
        return b"\x0a\x02\x08\x01"  # a small folder

    async def check_complete(self, root: bytes) -> int:
        if root in self.lost:
            raise IPFSError(f"could not find {cid_text(root)}")
        return self.block_count

    async def swarm_peers(self) -> list[PeerID]:
        return [peer for peer, holder in self.holders.items() if holder.is_connected]

    async def pin_uploads(self, cids: list[bytes]) -> list[bool]:
        return [True] * len(cids)

    @asynccontextmanager
    async def keep(self, cid: bytes, pin_together=None) -> AsyncIterator[None]:
        if pin_together:
            await pin_together(cid)
        await trio.sleep(self.keep_s)
        before = cid in self.consensus.pins
        yield
        self.kept.append((before, cid in self.consensus.pins))

    async def status(self, cid: bytes) -> PinInfo:
        return PinInfo(cid=cid, status=TrackerStatus.PINNED, since=1, peer=OWN)

    recover = status

    def may_have_go_member(self) -> bool:
        return False

    def latest(self, peer: PeerID) -> PeerDescription:
        if peer != OWN and self.holders[peer].is_known_as_failed:
            return PeerDescription(id=str(peer), error="cannot connect")
        version = "1.1.6" if peer != OWN and self.holders[peer].is_go else "python"
        return PeerDescription(id=str(peer), version=version, ipfs=IPFSDescription(id=str(peer)))

    def name_of(self, peer: PeerID) -> str:
        return {OWN: "own", OTHER: "other", THIRD: "third"}[peer]

    async def call(
        self, peer: PeerID, method: ServiceID, argument: bytes, *, timeout_s: float, **_options
    ) -> bytes:
        holder, now = self.holders[peer], trio.current_time()
        await holder.reach(timeout_s)
        holder.calls.append(method)
        is_private = method in {PIN_TRACKER_STATUSES, PIN_TRACKER_VERIFY, OFFER, ABSENT_BLOCKS}
        with self.missing.recording(peer, method):
            if is_private and holder.is_go:
                raise RemoteError(f"rpc: can't find method {method.method}", ErrorType.SERVER)
        if method == PIN_TRACKER_VERIFY:
            return VERIFY_REPLY.encode(await verify(holder, VERIFY_REQUEST.decode(argument)))
        if method in {OFFER, ABSENT_BLOCKS}:
            return await holder.answer_offer() if method == OFFER else holder.absent_among(argument)
        if method == REPO_STAT:
            return encode_repo_stat(
                RepoStat(size_bytes=int(1000 * now / holder.fetch_s), max_bytes=1)
            )
        if holder.collections and peer in self.copies():
            holder.collections -= 1
            holder.blocks.clear()
        status = TrackerStatus.PINNING
        if method == PIN_TRACKER_RECOVER and now >= holder.stuck_until_s:
            holder.stuck_until_s = 0
        if holder.stuck_until_s:
            status = status if now < holder.stuck_until_s else TrackerStatus.PIN_ERROR
        elif holder.is_queued:
            status = TrackerStatus.PIN_QUEUED
        elif holder.had_pin or peer in self.copies() or now >= holder.fetch_s:
            status = TrackerStatus.PINNED
        return self._report(peer, method, argument, status)

    def _report(
        self, peer: PeerID, method: ServiceID, argument: bytes, status: TrackerStatus
    ) -> bytes:
        holder = self.holders[peer]

        def info(cid: bytes) -> PinInfo:
            pin = holder.earlier or self.consensus.pins.get(cid) or Pin()
            return PinInfo(cid=cid, status=status, since=1, peer=peer, pin=pin)

        if method == PIN_TRACKER_STATUSES:
            cids = STATUSES_REQUEST.decode(argument).cids
            return STATUSES_REPLY.encode(
                reply_with([Settled(info(cid), holder.had_pin) for cid in cids])
            )
        return encode_pin_info(info(decode_bytes(argument)))

    @asynccontextmanager
    async def stream(self, peer: PeerID, _method: ServiceID, blocks, *, timeout_s: float):
        holder, batch = self.holders[peer], []
        await holder.reach(timeout_s)
        if holder.is_full or holder.stream_error:
            raise RemoteError(holder.stream_error or "no space left on device", ErrorType(0))
        if holder.resets:
            holder.resets -= 1
            raise CallOutcomeUnknown("stream reset")
        reader = ObjectReader(MAX_STREAM_MESSAGE_BYTES)
        async with aclosing(_each(blocks) if isinstance(blocks, list) else blocks) as pieces:
            async for piece in pieces:
                reader.feed(piece)
                for block in iter(reader.take, None):
                    await trio.sleep(holder.block_s)
                    batch.append(block)
        holder.blocks.update(batch)
        holder.received += len(batch)
        self.largest_batch = max(self.largest_batch, len(batch))
        yield pieces  # It is exhausted, and the method has no replies.


async def _each(pieces: list[bytes]) -> AsyncIterator[bytes]:
    for piece in pieces:
        yield piece
