"""``Directory``: what a peer knows about the members of its cluster."""

from collections.abc import Callable
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from keys.peer_id import PeerID
from node.errors import IPFSUnavailable
from node.peers.directory import Directory
from node.rpc.errors import CallNotSent
from node.rpc.methods import CLUSTER_ID
from node.rpc.peer_description import IPFSDescription, PeerDescription, encode_description
from node.rpc.wire import EMPTY_STRUCT, ServiceID, encode_object
from tests.support.node.fakes import A, B, C, FakeIPFS

ID = "12D3KooWMbbPVGsZYh3ChQjue712NHHGNybRRXwnuSpezYjGbCDS"


class _Answers:
    """An RPC client whose calls are answered from a table."""

    def __init__(self, answers: dict[str, Callable[[], bytes]]) -> None:
        self._answers = answers

    async def call(
        self, peer: PeerID, service_id: ServiceID, argument: bytes, *, timeout_s: float, **_options
    ) -> bytes:
        assert str(service_id) == "Cluster.ID"
        return self._answers[str(peer)]()


def _refused() -> bytes:
    raise CallNotSent("connection refused")


def _directory(answers: dict[str, Callable[[], bytes]], ipfs: FakeIPFS | None = None) -> Directory:
    consensus = SimpleNamespace(
        peer_id=PeerID.parse(A), peers=lambda: [PeerID.parse(text) for text in (A, B, C)]
    )
    addresses = SimpleNamespace(
        own_lines=lambda: (f"/ip4/127.0.0.1/tcp/1/p2p/{A}",),
        lines=lambda: (f"/ip4/127.0.0.1/tcp/2/p2p/{B}", f"/ip4/127.0.0.1/tcp/9/p2p/{ID}"),
    )
    ipfs = ipfs or FakeIPFS()
    return Directory(consensus, addresses, _Answers(answers), ipfs, peername="node-a", version="1")  # type: ignore[arg-type]


async def test_description_of_a_silent_member_has_an_error() -> None:
    directory = _directory(
        {B: lambda: encode_description(PeerDescription(id=B, peername="node-b")), C: _refused}
    )

    found = {peer.id: peer for peer in await directory.describe_peers()}

    assert sorted([A, B, C]) == list(found)
    assert (found[A].peername, found[B].peername) == ("node-a", "node-b")
    assert found[C].error == "connection refused"


async def test_the_members_with_an_ipfs_daemon_are_known_once_all_were_asked() -> None:
    kubo = IPFSDescription(id=ID)
    directory = _directory(
        {B: lambda: encode_description(PeerDescription(id=B, ipfs=kubo)), C: _refused}
    )
    before = directory.ipfs_peers()

    await directory.describe_peers()

    assert before is None
    assert [PeerID.parse(A), PeerID.parse(B)] == directory.ipfs_peers()


async def test_new_member_is_asked_for_its_name_within_seconds(
    autojump_clock, nursery: trio.Nursery
) -> None:
    directory = _directory(
        {
            peer: partial(encode_description, PeerDescription(id=peer, peername="x"))
            for peer in (B, C)
        }
    )
    members = directory._consensus.peers()
    directory._consensus.peers = lambda: members[:2]
    nursery.start_soon(directory.keep_up_to_date)
    await trio.sleep(100)

    directory._consensus.peers = lambda: members
    await trio.sleep(3)

    assert "x" == directory.latest(PeerID.parse(C)).peername


async def test_new_member_causes_no_extra_questions_to_the_others(
    autojump_clock, nursery: trio.Nursery
) -> None:
    asked: list[float] = []

    def answer() -> bytes:
        asked.append(trio.current_time())
        return encode_description(PeerDescription(id=B))

    directory = _directory({B: answer, C: _refused})
    members = directory._consensus.peers()
    directory._consensus.peers = lambda: members[:2]
    nursery.start_soon(directory.keep_up_to_date)
    await trio.sleep(100)
    asked.clear()

    directory._consensus.peers = lambda: members
    await trio.sleep(30)

    assert 2 == len(asked)


async def test_a_member_that_no_longer_answers_keeps_its_name() -> None:
    answers = {
        B: lambda: encode_description(PeerDescription(id=B, peername="node-b")),
        C: _refused,
    }
    directory = _directory(answers)
    await directory.describe_peers()
    answers[B] = _refused

    for _ in range(2):
        found = {peer.id: peer for peer in await directory.describe_peers()}

        assert ("node-b", "connection refused") == (found[B].peername, found[B].error)


async def test_members_that_start_later_are_known_soon(autojump_clock) -> None:
    answers = {B: _refused, C: _refused}
    directory = _directory(answers)

    with trio.move_on_after(2):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(directory.keep_up_to_date)
            await trio.sleep(0.5)
            answers[B] = lambda: encode_description(PeerDescription(id=B, peername="node-b"))

    assert "node-b" == directory.latest(PeerID.parse(B)).peername


async def test_malformed_description_of_a_member_is_its_error() -> None:
    directory = _directory({B: lambda: b"\xc1", C: _refused})

    found = {peer.id: peer for peer in await directory.describe_peers()}

    assert "malformed description of a peer" in found[B].error


async def test_description_has_the_addresses_of_members_only() -> None:
    directory = _directory({})

    own = await directory.describe_self()

    assert own.cluster_peers_addresses == (f"/ip4/127.0.0.1/tcp/2/p2p/{B}",)
    assert own == CLUSTER_ID.reply.decode(
        await directory.methods()["Cluster.ID"](PeerID.parse(B), EMPTY_STRUCT)
    )


async def test_description_tells_why_the_ipfs_daemon_does_not_answer() -> None:
    directory = _directory({}, FakeIPFS(error=IPFSUnavailable("connection refused")))

    own = await directory.describe_self()

    assert IPFSDescription(error="connection refused") == own.ipfs


async def test_regular_question_of_a_member_is_answered_without_the_list_of_members() -> None:
    [describe] = _directory({}).methods().values()

    async def members(caller: str, argument: bytes) -> int:
        reply = await describe(PeerID.parse(caller), argument)
        return len(CLUSTER_ID.reply.decode(reply).cluster_peers)

    assert await members(B, encode_object({"brief": True})) == 0
    assert await members(B, EMPTY_STRUCT) == 3
    assert await members(ID, encode_object({"brief": True})) == 3


@pytest.mark.parametrize(("version", "may_be_go"), [("", True), ("1.1.6", True), ("0.8.0", False)])
def test_member_may_be_a_go_peer_until_it_has_told_a_version_of_ours(version, may_be_go) -> None:
    directory = _directory({})
    directory.latest = lambda peer: PeerDescription(id=str(peer), version=version)

    assert may_be_go == directory.may_have_go_member()
