"""Two Raft servers share a host only while neither has another member."""

from contextlib import AsyncExitStack
from pathlib import Path

import pytest
import trio

from keys import Identity
from node import Consensus, ConsensusConfig, RpcClient
from pinstate import Pin, raw_sha256_cid
from raft_over_libp2p import DataFolder, LocalProtocolError, Raft
from raft_over_libp2p.replicated import Add, Counters
from tests.support.raft.hosts import address_of, closes_sockets, id_of, running_host  # noqa: F401
from tests.unit.node.swarm.swarms import trusting

pytestmark = pytest.mark.slow

ABSENT = f"/p2p/{Identity(bytes(32)).peer_id}"
PIN = Pin.of(raw_sha256_cid(b"content"))
on_both_hosts = pytest.mark.parametrize("kind", ["own", "tls"])


def pinset(host, folder: Path, others: str = "none", leader: str = ABSENT.removeprefix("/p2p/")):
    founders = {"none": [], "has": [address_of(host), ABSENT], "awaits": None}[others]
    config = trusting(leader, config=ConsensusConfig()) if founders is None else None
    return Consensus.open(founders, host, folder, config=config)


def counters(host, folder: Path, others: str = "none"):
    absent = ABSENT.removeprefix("/p2p/")
    founders = {"none": [], "has": [id_of(host), absent], "awaits": [absent]}[others]
    return Raft.serve(host, folder, Counters(), founders=founders)


@on_both_hosts
@pytest.mark.parametrize("open_first", [pinset, counters])
@pytest.mark.parametrize("open_second", [pinset, counters])
async def test_second_server_is_refused_if_either_has_or_awaits_a_member(
    kind: str, open_first, open_second, tmp_path: Path
) -> None:
    cases = [("none", "has"), ("none", "awaits"), ("has", "none"), ("awaits", "none")]
    async with running_host(kind) as host:
        for number, (first, second) in enumerate(cases):
            async with open_first(host, tmp_path / f"first {number}", first):
                with pytest.raises(LocalProtocolError, match="already runs a Raft server"):
                    async with open_second(host, tmp_path / "second", second):
                        pass

        with DataFolder.open(tmp_path / "second", id_of(host)) as refused:
            assert refused.is_fresh


async def test_one_of_two_simultaneous_servers_is_refused_before_it_writes(tmp_path: Path) -> None:
    refused, has_refused = [], trio.Event()

    async def run(open_server, name: str) -> None:
        try:
            async with open_server(host, tmp_path / name, "has"):
                await has_refused.wait()
        except LocalProtocolError:
            refused.append(name)
            has_refused.set()

    async with running_host("own") as host, trio.open_nursery() as nursery:
        nursery.start_soon(run, pinset, "pins")
        nursery.start_soon(run, counters, "counters")

    [name] = refused
    with DataFolder.open(tmp_path / name, id_of(host)) as folder:
        assert folder.is_fresh


@on_both_hosts
async def test_two_clusters_of_one_work_with_a_warning_and_cannot_grow(
    kind: str, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with (
        running_host(kind) as host,
        running_host(kind) as other,
        pinset(host, tmp_path / "pins") as pins,
        counters(host, tmp_path / "counters") as raft,
        pinset(other, tmp_path / "new", "awaits"),
    ):
        await pins.log_pin(PIN)
        assert 1 == await raft.propose(Add("n"))
        ends = pins.raft.last_index, raft.last_index

        for add in (
            lambda: pins.log_add_peer(address_of(other)),
            lambda: pins.add_non_voter(address_of(other)),
            lambda: raft.join(id_of(other), [address_of(other)]),
            lambda: raft.add_voter(id_of(other)),
            lambda: raft.add_nonvoter(id_of(other)),
        ):
            with pytest.raises(LocalProtocolError, match="runs another Raft server"):
                await add()

        assert ends == (pins.raft.last_index, raft.last_index)
    assert 1 == caplog.text.count("runs several Raft servers")


@on_both_hosts
@pytest.mark.parametrize("closed", [0, 1], ids=["first", "second"])
async def test_server_that_remains_takes_members_and_their_calls(
    kind: str, closed: int, tmp_path: Path
) -> None:
    async with AsyncExitStack() as stack:
        start = stack.enter_async_context
        host, other = await start(running_host(kind)), await start(running_host(kind))
        both = [await start(pinset(host, tmp_path / name)) for name in "ab"]
        await both.pop(closed).shutdown()
        [remaining], new = both, await start(pinset(other, tmp_path / "new", "awaits", id_of(host)))

        await remaining.log_add_peer(address_of(other))
        with pytest.raises(LocalProtocolError):
            await start(counters(host, tmp_path / "late"))
        await new.log_pin(PIN)
        new.set_client(RpcClient(other))
        await new.log_rm_peer(new.peer_id)

        assert (PIN in remaining.state(), [remaining.peer_id]) == (True, remaining.peers())


@pytest.mark.parametrize("open_server", [pinset, counters])
async def test_host_is_free_after_a_close_or_a_shutdown(
    open_server, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with running_host("own") as host:
        for _ in range(2):
            async with open_server(host, tmp_path / "a", "has"):
                pass
        async with open_server(host, tmp_path / "a", "has") as server:
            await server.shutdown()
            async with pinset(host, tmp_path / "b") as pins:
                await pins.log_pin(PIN)

    assert "several Raft servers" not in caplog.text
