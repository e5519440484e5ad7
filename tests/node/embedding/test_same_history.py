"""Which clusters a peer that has left asks to add it. A real Go peer is in ``interop_cluster``."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import PurePosixPath
from types import SimpleNamespace

import pytest
import trio

from keys.peer_id import PeerID
from node.embedding.same_history import HistoryCheck
from node.peers.absence_note import Absence, AbsenceNote, Landmark
from node.rpc.client import RpcClient
from node.rpc.peer_description import PeerDescription, encode_description
from node.rpc.server import Method, RpcServer
from node.rpc.wire import PROTOCOL_ID, decode_bytes, encode_object
from node.tracker.interface import PinInfo, TrackerStatus
from node.tracker.pin_info import encode_pin_info
from pinstate.pin import NANOSECONDS_PER_S, Pin
from raft_over_libp2p.core.messages import AppendEntriesResponse
from raft_over_libp2p.errors import StorageError
from raft_over_libp2p.storage.filesystem import replace_file
from raft_over_libp2p.transport.streams import RAFT_PROTOCOL
from raft_over_libp2p.wire.responses import encode_response
from tests.node.memory_streams import MemoryStream, MemorySwarm
from tests.node.world import PEERS, pin
from tests.storage.fake_filesystem import FakeFileSystem

OWN, B, C = PEERS
KEPT, REMOVED = (pin(name).replace(timestamp=7 * NANOSECONDS_PER_S) for name in ("kept", "removed"))
LANDMARK = Landmark(term=3, index=10, pins=((REMOVED.cid, 7), (KEPT.cid, 7)))
ASKS, WAITS, GIVES_UP = "", "Start the members that are down", "has probably begun anew"


@dataclass(frozen=True)
class Go:
    term: int = 3
    last_index: int = 10
    pins: Sequence[Pin] = (KEPT,)


@dataclass(frozen=True)
class Python:
    cluster_id: str


def serve(swarm: MemorySwarm, peer: PeerID, member: Go | Python | None) -> None:
    async def describe(_caller: PeerID, _argument: bytes) -> bytes:
        return encode_description(PeerDescription(id=str(peer), cluster_peers=(str(peer),)))

    async def status(_caller: PeerID, argument: bytes) -> bytes:
        cid = decode_bytes(argument)
        found = next((each for each in member.pins if each.cid == cid), Pin())
        state = TrackerStatus.REMOTE if found.cid else TrackerStatus.UNPINNED
        return encode_pin_info(PinInfo(cid=cid, status=state, since=0, peer=peer, pin=found))

    async def non_voters(_caller: PeerID, _argument: bytes) -> bytes:
        return encode_object({"ids": [], "cluster_id": member.cluster_id})

    async def raft(stream: MemoryStream, _caller: PeerID) -> None:
        await stream.read()
        end = AppendEntriesResponse(term=member.term, last_log=member.last_index, success=False)
        await stream.write(encode_response(end, str(peer)), 1)

    if member is None:
        swarm.down.add(peer)
        return
    methods: dict[str, Method] = {"Consensus.NonVoters": non_voters}
    if isinstance(member, Go):
        methods = {"Cluster.ID": describe, "PinTracker.Status": status}
    swarm.host(peer).serve(PROTOCOL_ID, RpcServer(methods, None).handle)
    swarm.host(peer).serve(RAFT_PROTOCOL, raft)


def a_note() -> AbsenceNote:
    note = AbsenceNote(FakeFileSystem(), PurePosixPath("/"))
    note.write(Absence(is_non_voter=False, landmark=LANDMARK))
    return note


async def objection(note: AbsenceNote, *members: Go | Python | None) -> str:
    """Return the objection to a cluster of ``members``; None is a member that is down."""
    consensus = SimpleNamespace(
        peers=lambda: [B],
        status=lambda: SimpleNamespace(cluster_id="ours"),
        raft=SimpleNamespace(server_id=str(OWN)),
    )
    peers = dict(zip((B, C), members, strict=False))
    async with trio.open_nursery() as nursery:
        swarm = MemorySwarm(nursery)
        for peer, member in peers.items():
            serve(swarm, peer, member)
        check = HistoryCheck(consensus, swarm.host(OWN), RpcClient(swarm.host(OWN)), note)
        why = await check.objection(PeerDescription(id=str(B), cluster_peers=(*map(str, peers),)))
        nursery.cancel_scope.cancel()
    return why


@pytest.mark.parametrize(
    ("members", "expected"),
    [
        ([Go()], ASKS),
        ([Go(last_index=9), Go()], ASKS),
        ([Go(pins=()), Python("ours")], ASKS),
        ([Python(""), None], ASKS),
        ([Go(last_index=9), None], WAITS),
        ([Go(pins=()), Python("")], WAITS),
        ([Go(last_index=9)], GIVES_UP),
        ([Go(term=2, last_index=99)], GIVES_UP),
        ([Go(last_index=99, pins=())], GIVES_UP),
        ([Go(pins=[KEPT.replace(timestamp=8 * NANOSECONDS_PER_S)])], GIVES_UP),
    ],
)
async def test_a_peer_asks_only_a_cluster_that_continues_its_log(
    autojump_clock: trio.abc.Clock, members: list[Go | Python | None], expected: str
) -> None:
    note = a_note()

    why = await objection(note, *members)

    assert expected in why if expected else not why
    # A cluster with imported pins must not pass when its log has grown. A member that lagged must.
    assert (expected == GIVES_UP) == bool(await objection(note, Go()))


def test_a_damaged_note_is_named() -> None:
    disk = FakeFileSystem()
    replace_file(disk, "/ABSENT", b"{")

    with pytest.raises(StorageError, match="/ABSENT is damaged"):
        AbsenceNote(disk, PurePosixPath("/")).read()
