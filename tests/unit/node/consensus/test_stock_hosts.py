"""``Consensus`` on each kind of host that py-libp2p's ``new_host()`` makes.

Run as a module, this file is the member that the test kills.
"""

import inspect
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest
import trio
from libp2p import new_host
from multiaddr import Multiaddr

from keys import PeerID
from node import Consensus, ConsensusConfig
from pinstate import Pin
from pinstate.cid import raw_sha256_cid
from raft_over_libp2p import LocalProtocolError, Raft, RaftConfig
from raft_over_libp2p.replicated import Counters
from tests.support.long_cases import first_in_ci
from tests.support.paths import PROJECT
from tests.support.raft.hosts import STOCK_KINDS, address_of, closes_sockets, running_host  # noqa: F401
from tests.unit.node.swarm.swarms import trusting

TIMEOUTS_S = {"heartbeat_timeout_s": 2, "election_timeout_s": 2, "leader_lease_timeout_s": 2}
CONFIG = ConsensusConfig(raft=RaftConfig(trailing_logs=0, **TIMEOUTS_S))
PATIENT = ConsensusConfig(raft=RaftConfig(heartbeat_timeout_s=60, election_timeout_s=60))
"""The member in the process starts no election by itself."""
WAIT_S = 30


def pin(text: str, size_bytes: int = 0) -> Pin:
    return Pin.of(raw_sha256_cid(text.encode()), name=text, metadata={"x": "x" * size_bytes})


@dataclass
class Member:
    address: Multiaddr
    peer: Consensus
    leave: trio.Event
    has_left: trio.Event


async def run_member(kind: str, folder: Path, founders, task_status, config=CONFIG) -> None:
    """Run a host and its member. ``founders`` gets the host's address, and returns the list."""
    leave, has_left = trio.Event(), trio.Event()
    async with running_host(kind) as host:
        first = await founders(address_of(host))
        async with Consensus.open(first, host, folder, config=config) as peer:
            task_status.started(Member(address_of(host), peer, leave, has_left))
            await leave.wait()
    has_left.set()


@asynccontextmanager
async def three_founders(
    kind: str, folder: Path
) -> AsyncIterator[tuple[list[Member], trio.Process, PeerID, trio.Nursery]]:
    """Run two founders here and one in a process."""
    addresses, members, is_complete = [], [], trio.Event()

    async def founders(own: Multiaddr) -> list[str]:
        addresses.append(str(own))
        if len(addresses) == 3:
            is_complete.set()
        await is_complete.wait()
        return addresses

    async def start(name: str) -> None:
        members.append(await nursery.start(run_member, kind, folder / name, founders))

    command = [
        sys.executable,
        "-m",
        "tests.unit.node.consensus.test_stock_hosts",
        kind,
        folder / "c",
    ]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    run = partial(trio.run_process, command, check=False, cwd=PROJECT, **pipes)
    async with trio.open_nursery() as nursery:
        process = await nursery.start(run)
        async with process.stdin, process.stdout:
            addresses.append((await process.stdout.receive_some()).decode().strip())
            async with trio.open_nursery() as starting:
                starting.start_soon(start, "a")
                starting.start_soon(start, "b")
            await process.stdin.send_all(" ".join(addresses).encode() + b"\n")
            yield members, process, PeerID.of(addresses[0]), nursery
        nursery.cancel_scope.cancel()


async def leader_among(peers: list[Consensus]) -> Consensus:
    """Return the leader once all ``peers`` follow it."""
    with trio.fail_after(WAIT_S):
        while True:
            for peer in peers:
                if all(each.raft.leader() == str(peer.peer_id) for each in peers):
                    await peer.wait_for_sync()
                    return peer
            await trio.sleep(0.05)


async def use_pinset(leader: Consensus, follower: Consensus) -> None:
    kept, dropped = pin("kept"), pin("dropped")
    await follower.ready(timeout_s=WAIT_S)
    await follower.log_pin(kept)
    before = await follower.linearizable_state()
    changes = follower.changes()
    await anext(changes)
    await leader.log_pin(dropped)
    assert dropped.cid in (await anext(changes)).state
    await follower.log_unpin(dropped)
    assert [kept.cid] == [each.cid for each in follower.state().list()]
    assert [True, False] == await follower.log_if_unchanged([(None, dropped), (None, kept)])
    await leader.rollback(before)
    await follower.wait_for_sync(timeout_s=WAIT_S)
    assert [kept.cid] == [each.cid for each in follower.state().list()]
    assert leader.peer_id == follower.leader()
    assert follower.is_trusted(leader.peer_id)
    assert leader.status().core.term == follower.status().core.term


async def add_by_snapshot(leader: Consensus, follower: Consensus, new: Member) -> None:
    # The snapshot exceeds the window of a yamux stream, or fills dozens of QUIC's packets.
    size_bytes = 8_000 if "quic" in str(new.address) else 50_000
    for number in range(6):
        await follower.log_pin(pin(f"large {number}", size_bytes))
    (await leader.open_snapshot(timeout_s=WAIT_S)).close()
    await follower.add_non_voter(new.address, timeout_s=WAIT_S)
    await new.peer.ready(timeout_s=WAIT_S)
    assert 1 <= new.peer.metrics().snapshots_adopted
    assert list(leader.state().list()) == list(new.peer.state().list())


async def change_members(follower: Consensus, new: Member) -> None:
    await follower.promote_peer(new.address)
    await follower.demote_peer(new.address)
    await follower.rm_peer(new.address)
    await follower.add_peer(new.peer.peer_id, timeout_s=WAIT_S)
    await follower.log_add_peer(new.address)
    await follower.wait_for_sync(timeout_s=WAIT_S)
    assert 4 == len(follower.peers()) == len(follower.raft.configuration().voters)


@pytest.mark.slow
@pytest.mark.timeout(150)
@pytest.mark.parametrize("kind", first_in_ci(1, STOCK_KINDS))
async def test_all_calls_a_snapshot_a_kill_and_a_shutdown(kind: str, tmp_path: Path) -> None:
    async def no_founders(_own: Multiaddr) -> None:
        return None

    async with three_founders(kind, tmp_path) as (members, process, killed, nursery):
        peers = [member.peer for member in members]
        leader = await leader_among(peers)
        [follower] = [peer for peer in peers if peer is not leader]
        await use_pinset(leader, follower)
        run_new = partial(run_member, config=trusting(*leader.peers(), config=CONFIG))
        members.append(new := await nursery.start(run_new, kind, tmp_path / "d", no_founders))
        peers.append(new.peer)
        await add_by_snapshot(leader, follower, new)
        await change_members(follower, new)

        assert killed == await leader.transfer_leadership(killed)
        process.kill()
        leader = await leader_among(peers)
        await leader.log_pin(pin("after the kill"))
        await leader.log_rm_peer(killed)

        [leaving] = [member for member in members if member.peer is leader]
        await leader.shutdown()
        leaving.leave.set()
        await leaving.has_left.wait()
        peers.remove(leader)
        await leader_among(peers)
        for peer in peers:
            await peer.log_pin(pin(f"after the shutdown, by {peer.peer_id}"))
        assert [10, 10] == [len(await peer.linearizable_state()) for peer in peers]


def test_every_call_of_consensus_is_made_on_stock_hosts() -> None:
    source = Path(__file__).read_text()
    called_by_open = {"open_on", "set_client", "set_relay_report"}
    calls = [
        name
        for name, call in inspect.getmembers(Consensus, callable)
        if not name.startswith("_") and ":meta private:" not in call.__doc__
    ]

    assert called_by_open == {name for name in calls if f".{name}(" not in source}


@pytest.mark.slow
@pytest.mark.parametrize(
    "open_server",
    [partial(Consensus.open, []), lambda host, folder: Raft.serve(host, folder, Counters())],
    ids=["Consensus", "Raft"],
)
async def test_host_that_prefers_mplex_is_refused_at_once(open_server, tmp_path: Path) -> None:
    with pytest.raises(LocalProtocolError, match=r"prefers mplex.*YAMUX"):
        async with open_server(new_host(muxer_preference="MPLEX"), tmp_path / "raft"):
            pass

    assert not list(await trio.Path(tmp_path).iterdir())


async def be_killed(kind: str, folder: str) -> None:
    """Print the address, read the founders, and be a member until the input ends."""
    read_line = partial(trio.to_thread.run_sync, sys.stdin.readline, abandon_on_cancel=True)

    async def founders(own: Multiaddr) -> list[str]:
        print(own, flush=True)  # noqa: T201
        return (await read_line()).split()

    async with trio.open_nursery() as nursery:
        await nursery.start(partial(run_member, config=PATIENT), kind, Path(folder), founders)
        await read_line()
        nursery.cancel_scope.cancel()


if __name__ == "__main__":
    trio.run(be_killed, *sys.argv[1:])
