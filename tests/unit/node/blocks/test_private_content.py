"""A private Kubo's blocks go only to members that cannot publish them."""

import random
from contextlib import suppress
from itertools import count
from types import SimpleNamespace

import pytest
import trio

from keys.identity import Identity
from node.blocks.private_content import PrivateContent
from node.blocks.serving import block_methods
from node.blocks.sources import BlockSearch, BlockSources
from node.content.moves import current_candidates
from node.content.placement.metric_store import Metric
from node.errors import Cause, ConfigError, IPFSError
from node.peers.kubo_match import check_kubos
from node.rpc.client import RpcClient
from node.rpc.errors import RpcError
from node.rpc.ipfs_network import IPFSNetwork
from node.rpc.methods import CLUSTER_ID, PEER_REPORT
from node.rpc.peer_description import IPFSDescription, PeerDescription
from node.rpc.peer_report import ContentReport, KuboReport, PeerReport
from node.rpc.server import RpcServer
from node.rpc.wire import PROTOCOL_ID
from node.work.task import run_all
from pinstate.cid import raw_sha256_cid
from tests.support.node.memory_streams import MemorySwarm
from tests.support.node.private_content import Withholding

OWN, *PEERS = (Identity(bytes([number]) * 32).peer_id for number in range(4))
PRIVATE, OTHER, NONE = IPFSNetwork("private"), IPFSNetwork("other"), IPFSNetwork("none")
DEFAULT = IPFSNetwork("private", is_chosen=False)
ALLOWING = IPFSNetwork("private", allows_public_kubos=True)


def without_the_method(version, *, kubo=None, has_ipfs=True, address="/ip4/10.0.0.1/tcp/4001"):
    """Return the methods of a Go member, or of one that runs release 0.8."""

    async def describe(*_):
        ipfs = IPFSDescription(id=str(OWN), addresses=(address,))
        return PeerDescription(id=str(OWN), version=version, ipfs=ipfs)

    async def report(*_):
        content = ContentReport(why_full="", leftovers=0, is_draining=False, kubo=kubo)
        return PeerReport(has_ipfs=has_ipfs, is_disk_full=False, leader=None, content=content)

    return CLUSTER_ID.handler(describe) | (
        PEER_REPORT.handler(report) if version == "0.8.0" else {}
    )


def telling(network):
    return PrivateContent(network, None, None).methods()


GO = without_the_method("1.1.6")
OLD_PRIVATE = without_the_method("0.8.0", kubo=KuboReport(key_fingerprint="ab"))
OLD_WITH_QUIC = without_the_method("0.8.0", address="/ip4/10.0.0.1/udp/4001/quic-v1")
SAFE = [telling(PRIVATE), telling(NONE), OLD_PRIVATE, without_the_method("0.8.0", has_ipfs=False)]
UNSAFE = [
    telling(OTHER),
    GO,
    OLD_WITH_QUIC,
    without_the_method("0.8.0", kubo=KuboReport(key_fingerprint="")),
]


class Members:
    def __init__(self, nursery, *members):
        self.swarm, self.calls = MemorySwarm(nursery), 0
        self.client = RpcClient(self.swarm.host(OWN))
        self._numbers, self._connections = count(1), {}
        for peer, methods in zip(PEERS, members, strict=False):
            self.start(peer, methods)

    def start(self, peer, methods):
        async def handle(*arguments):
            self.calls += 1
            await trio.sleep(0.1)
            await RpcServer(methods).handle(*arguments)

        self.swarm.down.discard(peer)
        self.swarm.host(peer).serve(PROTOCOL_ID, handle)
        self._connections[peer] = next(self._numbers)

    def guard(self, own=PRIVATE):
        def connections_to(peer):
            return None if peer in self.swarm.down else self._connections[peer]

        return PrivateContent(own, self.client, connections_to)


@pytest.mark.parametrize("methods", UNSAFE)
async def test_member_that_may_publish_gets_nothing_unless_that_is_allowed(
    nursery, autojump_clock, methods
):
    members = Members(nursery, methods)
    with pytest.raises(IPFSError, match="allow_public_kubos") as raised:
        await members.guard().check(PEERS[0])
    assert Cause.WITHHELD in raised.value.causes
    for own in (ALLOWING, OTHER):
        await members.guard(own).check(PEERS[0])


@pytest.mark.parametrize("methods", SAFE)
async def test_safe_member_is_asked_once_for_each_connection(nursery, autojump_clock, methods):
    members = Members(nursery, methods)
    await (guard := members.guard()).check(PEERS[0])
    calls = members.calls
    await guard.check(PEERS[0])
    assert calls == members.calls
    members.swarm.down.add(PEERS[0])
    with pytest.raises(RpcError):
        await guard.check(PEERS[0])


async def test_member_that_may_publish_cannot_pull_a_block(nursery, autojump_clock):
    ipfs = SimpleNamespace(is_configured=True, is_store=False)  # A read of a block would fail.
    members = Members(nursery, block_methods(ipfs, Withholding()))
    sources = BlockSources(OWN, lambda: PEERS[:1], members.client)
    search = BlockSearch(sources, ipfs, None)

    assert [] == [blocks async for blocks in search.find([raw_sha256_cid(b"salaries")])]
    assert ({PEERS[0]}, set(), 1) == (search.unable, search.unsure, members.calls)


async def test_member_that_gets_no_blocks_is_no_candidate(nursery, autojump_clock):
    members = Members(nursery, telling(PRIVATE), GO, telling(OTHER))
    guard = members.guard()
    monitor = SimpleNamespace(
        latest=lambda name: {
            each: Metric(name=name, peer=each, value="", expires=0) for each in PEERS
        },
        full_peers=set,
    )

    def able():
        return current_candidates(lambda: PEERS, monitor, ["freespace"], None, guard.denied).able

    nursery.start_soon(run_all, guard.tasks(lambda: PEERS))
    await trio.sleep(5)
    assert {PEERS[0].multihash} == able()
    calls = members.calls
    await trio.sleep(60)
    assert calls == members.calls

    members.start(PEERS[2], telling(PRIVATE))
    await trio.sleep(5)
    assert {PEERS[0].multihash, PEERS[2].multihash} == able()
    assert [] == members.guard(ALLOWING).tasks(lambda: PEERS)


@pytest.mark.parametrize("seed", range(10))
async def test_no_answer_outlives_a_restart_of_its_member(nursery, autojump_clock, seed):
    """Members restart with other Kubos at random moments, also while they are being asked."""
    rng, members = random.Random(seed), Members(nursery, *[SAFE[0]] * 3)
    guard, running, verdicts = members.guard(), dict.fromkeys(PEERS, SAFE[0]), []

    async def restart():
        while True:
            await trio.sleep(rng.random() * 0.4)
            running[peer := rng.choice(PEERS)] = rng.choice(SAFE + UNSAFE)
            members.start(peer, running[peer])

    async def send():
        for _ in range(40):
            await trio.sleep(rng.random() * 0.1)
            with suppress(RpcError):
                if may_get := await guard.may_get_blocks(peer := rng.choice(PEERS)):
                    assert running[peer] in SAFE
                verdicts.append(may_get)

    nursery.start_soon(restart)
    async with trio.open_nursery() as senders:
        for _ in range(3):
            senders.start_soon(send)
    assert {True, False} == set(verdicts)


@pytest.mark.parametrize(
    ("own", "members", "cure"),
    [
        (DEFAULT, [GO, telling(OTHER), telling(NONE)], "--ipfs ADDRESS .* --ipfs-network public"),
        (DEFAULT, [OLD_WITH_QUIC], "--ipfs ADDRESS"),
        (DEFAULT, [GO, telling(ALLOWING)], None),
        (DEFAULT, [OLD_PRIVATE], None),
        (DEFAULT, [GO, OLD_PRIVATE], None),
        (DEFAULT, [telling(NONE)], None),
        (DEFAULT, [telling(PRIVATE)], None),
        (DEFAULT, [{}], None),
        (IPFSNetwork("private", allows_public_kubos=True, is_chosen=False), [GO], None),
        (PRIVATE, [GO], None),
        (OTHER, [GO], None),
        (OTHER, [telling(NONE)], None),
        (OTHER, [telling(PRIVATE), telling(NONE)], "--ipfs managed.*allow_public_kubos"),
        (OTHER, [telling(PRIVATE), telling(ALLOWING)], None),
        (OTHER, [telling(PRIVATE), GO], None),
        (NONE, [telling(PRIVATE)], None),
    ],
)
async def test_peer_joins_only_members_that_can_give_it_content(
    nursery, autojump_clock, own, members, cure
):
    checking = check_kubos(own, Members(nursery, *members).client, PEERS[: len(members)])
    if cure is None:
        await checking
    else:
        with pytest.raises(ConfigError, match=cure):
            await checking
