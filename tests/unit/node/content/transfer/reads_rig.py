"""A member that reads blocks from holders which may die, hang or send wrong bytes."""

import random
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, asynccontextmanager
from dataclasses import replace
from types import SimpleNamespace

import trio

from keys.identity import Identity
from node.blocks.sources import BlockSources
from node.content.transfer.reads import HeldBlocks
from node.ipfs.daemon import IPFSDaemon
from node.ipld.dag_pb import Link
from node.rpc.blocks import READ_BLOCKS, BlocksReply
from node.rpc.errors import CallNotSent, RemoteError
from node.rpc.wire import ErrorType
from node.tracker.interface import TrackerStatus
from node.tracker.verification import Finding, Verification
from node.unixfs.blocks import Blocks
from node.unixfs.dag import Dag
from node.unixfs.memory import AHEAD_BYTES, WALKS_BYTES
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.errors import NoLeader
from tests.support.kubo.client import CONFIG as IPFS_CONFIG
from tests.support.kubo.client import KuboClient
from tests.support.kubo.model import KuboModel
from tests.support.node.accounts import account_of

OWN, *OTHERS = (Identity(bytes([n]) * 32).peer_id for n in range(5))
BLOCKS = {raw_sha256_cid(b"%d" % n): b"%d" % n for n in range(60)}
CIDS = list(BLOCKS)
ROOT = b"\x12\x20" + bytes(32)
PIN = Pin.of(ROOT, replication_factor_min=3, allocations=OTHERS[:3])


class World:
    """The consensus, the members and their trackers, as one reader sees them."""

    def __init__(self, seed: int = 0, pin: Pin = PIN) -> None:
        self.random = random.Random(seed)
        self.pins, self.leader_pins = [pin], None
        self.copies = {member: dict(BLOCKS) for member in OTHERS[:3]} | {OTHERS[3]: {}}
        self.faults = {}
        self.status_now = TrackerStatus.PINNED
        self.finding = Finding.WHOLE
        self.verified = Counter()
        self.searched = []
        self.sources = BlockSources(OWN, lambda: OTHERS, self)

    def state(self) -> PinState:
        return PinState(self.pins)

    async def wait_for_sync(self, **_) -> None:
        if self.leader_pins is None:
            raise NoLeader("no leader")
        self.pins = self.leader_pins

    async def call(self, peer, _method, argument, **_) -> bytes:
        await trio.sleep(self.random.random() / 5)
        match self.faults.get(peer):
            case "dead":
                raise CallNotSent("it is down")
            case "go":
                raise RemoteError("rpc: can't find method ReadBlocks", ErrorType.SERVER)
            case "silent":
                await trio.sleep_forever()
            case "slow":
                await trio.sleep(4)
        cids = READ_BLOCKS.argument.decode(argument).cids[: self.random.randint(1, 9)]
        return READ_BLOCKS.reply.encode(
            BlocksReply([self.copies[peer].get(cid, False) for cid in cids])
        )

    async def status(self, _peer, _cid):
        return SimpleNamespace(status=self.status_now)

    async def verifications(self, asked, _began):
        [(peer, [cid])] = asked.items()
        self.verified[peer] += 1
        yield {(peer, cid): Verification(self.finding, "a reason")}

    async def find_block(self, cid: bytes) -> bytes:
        self.searched.append(cid)
        return BLOCKS[cid]

    @asynccontextmanager
    async def running(self, *, has_kubo: bool = False) -> AsyncIterator[HeldBlocks]:
        config = IPFS_CONFIG if has_kubo else replace(IPFS_CONFIG, node_multiaddr="")
        ipfs = self.ipfs = IPFSDaemon(KuboClient(KuboModel(0, lambda: 0.001)), config)
        ipfs.find_block = self.find_block
        held = HeldBlocks(self, ipfs, account_of(ipfs), self.sources, self, str)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(held.run)
            yield held
            await trio.sleep(1)
            nursery.cancel_scope.cancel()
        assert (AHEAD_BYTES, WALKS_BYTES) == (held.budget.ahead_bytes, held.budget.walks_bytes)


async def each_of(blocks: Blocks, cids: list[bytes]) -> AsyncGenerator[bytes]:
    dag = Dag(blocks)
    cursor = dag.cursor(ROOT, [Link(b"", cid, 0) for cid in cids])
    while not cursor.is_at_end:
        yield await dag.next_block(cursor)


async def read(held: HeldBlocks, cids: list[bytes] = CIDS, root: bytes = ROOT) -> list[bytes]:
    async with held.below(root) as blocks, aclosing(each_of(blocks, cids)) as each:
        return [data async for data in each]
