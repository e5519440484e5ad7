"""A whole peer carries the protocols of its program, and logs each event once."""

import asyncio
import logging
from contextlib import suppress
from pathlib import Path

import pytest
import trio
from libp2p.host.exceptions import StreamFailure
from libp2p.peer.peerinfo import info_from_p2p_addr
from multiaddr import Multiaddr

from node import (
    AsyncioClusterPeer,
    BlockingClusterPeer,
    ClusterPeer,
    Consensus,
    NotDone,
    Unavailable,
    open_host,
    open_swarm,
)
from raft_over_libp2p import LocalProtocolError, ProposalRefused, Raft
from raft_over_libp2p.host import limits
from raft_over_libp2p.replicated import Counters
from raft_over_libp2p.testing import memory_cluster
from tests.support.node.embedded_peers import ANY_PORT, local
from tests.support.raft.hosts import address_of, closes_sockets, connect, running_host  # noqa: F401
from tests.support.waiting import PATIENCE_S, eventually

pytestmark = pytest.mark.slow

ECHO = "/test/echo/1.0.0"


async def echo(stream) -> None:
    await stream.write(await stream.read(100))
    await stream.close()


async def stream_to(host, address: str):
    await host.connect(info := info_from_p2p_addr(Multiaddr(address)))
    return await host.new_stream(info.peer_id, [ECHO])


def waiting_to_join(peer: ClusterPeer, folder: Path):
    host = open_host(folder / "key", ANY_PORT, secret=peer.secret)
    return Consensus.open(None, host, folder / "new")


def asking(address: str):
    async def ask(peer: ClusterPeer) -> bytes:
        stream = await stream_to(peer.host, address)
        await stream.write(b"hello")
        return await stream.read(100)

    return ask


def test_asyncio_and_blocking_peers_reach_host_and_consensus_through_run(tmp_path: Path) -> None:
    async def join(first: BlockingClusterPeer) -> tuple[bytes, int]:
        given = local(join=first.addresses, secret=first.secret)
        async with AsyncioClusterPeer.open(tmp_path / "second", **given) as second:
            members = await second.run(lambda peer: peer.consensus.peers())
            return await second.run(asking(first.addresses[0])), len(members)

    async def refused(_peer: ClusterPeer) -> None:
        raise ProposalRefused("an error of the function")

    with BlockingClusterPeer.open(tmp_path / "first", **local()) as first:
        first.run(lambda peer: peer.host.set_stream_handler(ECHO, echo))

        assert (b"hello", 2) == asyncio.run(join(first))
        with pytest.raises(ProposalRefused, match="of the function"):
            first.run(refused)

    with pytest.raises(Unavailable):
        first.run(lambda peer: peer.host)


async def test_streams_to_a_whole_peer_have_the_limit_of_the_manual(
    tmp_path: Path, monkeypatch, caplog
) -> None:
    monkeypatch.setattr(limits, "MAX_PROGRAM_STREAMS_PER_PEER", 2)
    async with (
        ClusterPeer.open(tmp_path / "peer", **local()) as peer,
        open_host(tmp_path / "key", secret=peer.secret) as stranger,
    ):
        peer.host.set_stream_handler(ECHO, echo)
        admitted = [await stream_to(stranger, peer.addresses[0]) for _ in range(2)]
        with suppress(StreamFailure):
            await stream_to(stranger, peer.addresses[0])
        await eventually(lambda: f"refused a stream of {ECHO}" in caplog.text)

        await admitted[0].write(b"hello")
        assert b"hello" == await admitted[0].read()


async def test_peer_with_a_second_server_on_its_host_adds_no_member(tmp_path: Path) -> None:
    async with (
        ClusterPeer.open(tmp_path / "peer", **local()) as peer,
        waiting_to_join(peer, tmp_path) as new,
    ):
        address = str(new.host.get_addrs()[0])
        async with Raft.serve(peer.host, tmp_path / "counters", Counters()):
            with pytest.raises(NotDone, match="runs another Raft server"):
                await peer.add_peer(address)

        await peer.add_peer(address)
        with pytest.raises(LocalProtocolError, match="already runs"):
            async with Raft.serve(peer.host, tmp_path / "counters", Counters()):
                pass


async def test_whole_peer_logs_each_leader_and_member_once(tmp_path: Path, caplog) -> None:
    caplog.set_level(logging.INFO, "node")
    async with (
        ClusterPeer.open(tmp_path / "peer", **local()) as peer,
        waiting_to_join(peer, tmp_path) as new,
    ):
        new._event_log.cancel()
        await peer.add_peer(str(new.host.get_addrs()[0]))
        await eventually(lambda: "is a voter now" in caplog.text)

        assert [1, 1] == [caplog.text.count(text) for text in ("leader: ", "is a voter now")]


@pytest.mark.parametrize("kind", ["own", "tls"])
async def test_error_of_a_handler_is_logged_with_its_protocol_and_traceback(
    kind: str, tmp_path: Path, caplog
) -> None:
    async def divide(_stream) -> None:
        raise ZeroDivisionError

    with trio.fail_after(PATIENCE_S), suppress(ExceptionGroup):  # The error ends a stock host.
        async with (
            running_host(kind) as host,
            running_host(kind) as other,
            Consensus.open([], host, tmp_path / "raft"),
        ):
            host.set_stream_handler(ECHO, divide)
            await connect(other, host, address_of(host))
            with suppress(StreamFailure):
                await other.new_stream(host.get_id(), [ECHO])
            await eventually(lambda: "ZeroDivisionError" in caplog.text)

    [record] = [each for each in caplog.records if each.name.startswith("raft_over_libp2p")]
    assert f"the handler of {ECHO} failed" in record.message
    assert "in divide" in record.exc_text


BLOCKS = {
    "open_host": lambda folder: open_host(folder / "key", ANY_PORT),
    "open_swarm": lambda folder: open_swarm(folder / "key"),
    "Raft": lambda folder: Raft.serve(open_host(folder / "key"), folder / "raft", Counters()),
    "stock host": lambda folder: Consensus.open([], running_host("tls"), folder / "raft"),
    "ClusterPeer": lambda folder: ClusterPeer.open(folder / "peer", **local()),
    "memory_cluster": lambda _: memory_cluster(1, state_machine=Counters),
}


@pytest.mark.parametrize("block", BLOCKS)
@pytest.mark.parametrize("kind", [SystemExit, KeyboardInterrupt])
async def test_exit_and_interrupt_leave_each_block_as_they_are(
    block: str, kind: type[BaseException], tmp_path: Path
) -> None:
    error = kind()

    with pytest.raises(kind) as raised:
        async with BLOCKS[block](tmp_path):
            raise error

    assert error is raised.value


async def test_interrupt_in_a_task_of_the_host_leaves_its_block_as_it_is(tmp_path: Path) -> None:
    async def interrupted(_stream) -> None:
        raise KeyboardInterrupt  # trio raises Ctrl-C in the task that happens to run.

    async def call_handler() -> None:
        async with open_host(tmp_path / "a", ANY_PORT) as host, open_host(tmp_path / "b") as other:
            host.set_stream_handler(ECHO, interrupted)
            await stream_to(other, str(host.get_addrs()[0]))
            await trio.sleep(PATIENCE_S)

    with pytest.raises(KeyboardInterrupt):
        await call_handler()
