"""A whole member that still loads its pinset: what it answers, and what the others say about it."""

import shutil
import threading
from collections.abc import Iterator
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

import httpx
import pytest
import trio

from keys.peer_id import PeerID
from node import ClusterPeer
from node.api.errors import ClusterError, Unavailable
from node.consensus.voter_survey import check_removal_as_follower
from node.http import starting
from node.pinset.machine import DatabaseFSM
from node.rpc.errors import RemoteError
from node.rpc.methods import PIN_TRACKER_STATUS_ALL, PINSET
from node.rpc.peer_report import RelayReport
from pinstate import go_msgpack
from raft_over_libp2p import limits
from raft_over_libp2p.errors import ChangeInProgress, ProposalRefused
from tests.support.node.embedded_peers import cid, local
from tests.support.processes.daemons import free_ports
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

SETTINGS = {
    "consensus.raft.trailing_logs": 1,
    "consensus.raft.heartbeat_timeout": "2s",
    "consensus.raft.election_timeout": "2s",
    "consensus.raft.leader_lease_timeout": "2s",
}


@pytest.fixture
def may_decode(monkeypatch) -> Iterator[threading.Event]:
    """Hold the decoding of every snapshot until the event is set."""
    event, decode = threading.Event(), DatabaseFSM.decode_snapshot

    def held(fsm: DatabaseFSM, chunks):
        while not event.wait(0.05):
            fsm._check_cancelled()
        return decode(fsm, chunks)

    monkeypatch.setattr(DatabaseFSM, "decode_snapshot", held)
    monkeypatch.setattr(limits, "DECODE_BEFORE_ADOPTION_S", 0.05)
    monkeypatch.setattr("node.consensus.loading._WAIT_S", 0.05)
    yield event
    event.set()


def multiaddr(port: int) -> str:
    return f"/ip4/127.0.0.1/tcp/{port}"


until = partial(eventually, within_s=30)


async def check_reads(late: ClusterPeer, http: httpx.AsyncClient, proxy: int) -> None:
    for path in (
        f"/allocations/{cid('new')}",
        "/allocations",
        f"/pins/{cid('new')}",
        f"/pins/{cid('new')}?local=true",
        "/pins",
        "/raft/search",
        "/health/ready",
    ):
        response = await http.get(path)
        assert (path, response.status_code, "loading" in response.text) == (path, 503, True)
    for query in ("", f"?arg={cid('new')}"):
        response = await http.post(f"http://127.0.0.1:{proxy}/api/v0/pin/ls{query}")
        assert (response.is_error, "still loading" in response.text) == (True, True)
    assert (await http.delete(f"/pins/{cid('new')}?timeout=0.2s")).status_code == 503
    assert (await http.get(f"/allocations/{cid('old')}")).status_code == 200
    for read in (partial(late.get, local=True), late.status):
        with pytest.raises(Unavailable, match="still loading"):
            await read(cid("new"))
    with pytest.raises(Unavailable, match="still loading"):
        await anext(late.pins(local=True))
    with pytest.raises(Unavailable, match="not in sync"):
        await late.get(cid("new"), timeout_s=0.2)
    assert [cid("old")] == [pin.cid_text for pin in late.consensus.state().list()]
    with pytest.raises(ProposalRefused, match="still loading"):
        await late.consensus.ready(timeout_s=0.2)


async def check_calls(asking: ClusterPeer, late: ClusterPeer) -> None:
    # An error would end each wait for the pin, and the pinning service would call it failed.
    assert "pin_queued" == (await asking.status(cid("new"))).peers[late.peer_id].status
    for method in (PIN_TRACKER_STATUS_ALL, PINSET):
        peer, argument = PeerID.parse(late.peer_id), go_msgpack.pack_int(0)
        with pytest.raises(RemoteError, match="still loading"):
            async with backend(asking).rpc.stream(peer, method, (argument,), timeout_s=30) as pins:
                await anext(pins)


def backend(peer: ClusterPeer):
    return peer._backend


async def test_loading_voter_is_not_ready_and_nothing_relies_on_it(
    tmp_path: Path, may_decode
) -> None:
    swarm, api, proxy = free_ports(3)
    own = {"listen": multiaddr(swarm), "api": multiaddr(api), "proxy": multiaddr(proxy)}
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        leader = await enter(ClusterPeer.open(tmp_path / "0", **local(settings=SETTINGS)))
        member = local(settings=SETTINGS, join=leader.addresses, secret=leader.secret)
        other = await enter(ClusterPeer.open(tmp_path / "1", **member))
        async with ClusterPeer.open(tmp_path / "2", name="late", **member | own) as late:
            await late.pin(cid("old"))
        for name in ("new", "newer", "newest"):
            await leader.pin(cid(name))
        await leader.consensus.raft.snapshot()
        # A call that still waits for its dial would bring the entries, and no snapshot would follow.
        await until(lambda: not leader.consensus.status().peers[late.peer_id].inflight_calls)
        late = await enter(ClusterPeer.open(tmp_path / "2", **local(settings=SETTINGS, **own)))
        http = await enter(httpx.AsyncClient(base_url=f"http://127.0.0.1:{api}", timeout=60))
        await until(lambda: leader.consensus.status().peers[late.peer_id].is_loading)

        await check_reads(late, http, proxy)
        await check_calls(other, late)
        for asked in (leader, other, late):
            body = await backend(asked).overview.gather()
            [row] = [each for each in body["members"] if each["id"] == late.peer_id]
            assert (row["not_ready"], row["lag_entries"]) == ("loading", None)
            assert any("still loading the pinset" in text for text in body["problems"])
            assert not any("inconsistent" in text for text in body["problems"])
        assert (await http.get("/raft/status")).json()["pins"] is None
        with pytest.raises(ClusterError, match="is still loading"):
            await other.transfer_leadership(late.peer_id)
        with pytest.raises(ChangeInProgress, match=r"was not removed: .* is still loading"):
            await other.consensus.log_rm_peer(other.peer_id)
        with pytest.raises(ChangeInProgress, match="is still loading"):  # as under a Go leader
            await check_removal_as_follower(
                other.consensus.raft,
                backend(other).rpc,
                other.consensus.raft.server_id,
                leader.consensus.peer_id,
                RelayReport,
                timeout_s=10,
            )

        may_decode.set()
        await late.consensus.ready(timeout_s=60)
        assert (await http.get(f"/allocations/{cid('new')}")).status_code == 200
        assert (await http.get(f"/allocations/{cid('never')}")).status_code == 404
        await leader.remove_peer(other.peer_id)


async def test_peer_that_loads_its_own_snapshot_says_so_and_denies_no_pin(
    tmp_path: Path, may_decode, monkeypatch
) -> None:
    monkeypatch.setattr(starting, "USUAL_START_S", 0)
    [api] = free_ports(1)
    arguments = local(api=multiaddr(api))
    async with ClusterPeer.open(tmp_path, **arguments) as peer:
        await peer.pin(cid("old"))
    shutil.rmtree(tmp_path / "raft" / "pinset")

    async def get(path: str) -> httpx.Response:
        async with httpx.AsyncClient(timeout=60) as http:
            while True:
                try:
                    return await http.get(f"http://127.0.0.1:{api}{path}")
                except httpx.ConnectError:
                    await trio.sleep(0.05)

    async def wait_for_pin() -> None:
        """A program that starts a daemon and asks at once gets its answer when the start has ended."""
        assert (await get(f"/allocations/{cid('old')}")).status_code == 200
        has_answer.set()

    async def ask_meanwhile() -> None:
        await get("/")
        nursery.start_soon(wait_for_pin)
        for path in ("/health/ready", "/raft/overview"):
            response = await get(path)
            assert (response.status_code, "still loading" in response.text) == (503, True)
        assert (await get("/")).status_code == 200
        assert not has_answer.is_set()
        may_decode.set()

    has_answer = trio.Event()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(ask_meanwhile)
        async with ClusterPeer.open(tmp_path, **arguments):
            await has_answer.wait()
            assert (await get("/raft/overview")).status_code == 200
