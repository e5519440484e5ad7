"""Whole members in this process, with real connections and folders."""

import asyncio
import gc
import json
import resource
import shutil
import signal
import sys
from contextlib import AsyncExitStack, aclosing
from dataclasses import replace
from pathlib import Path

import httpx
import pytest
import trio

from node import ClusterPeer, FolderError
from node.api.errors import InvalidRequest, NotDone, NotFound, Unavailable, WaitFailed
from node.api.events import LeaderChanged, MembersChanged, PinAdded, PinRemoved, StatusChanged
from node.embedding.cluster_peer import _wait_until_ready
from raft_over_libp2p.errors import RaftError
from raft_over_libp2p.raft.spool import SnapshotProgress
from tests.support.node.embedded_peers import ANY_PORT, SetStore, cid, local
from tests.support.node.world import PEERS, a_world
from tests.support.processes.daemons import Daemon, free_ports

pytestmark = pytest.mark.slow


async def start_cluster(stack: AsyncExitStack, folder: Path, *arguments: dict) -> list[ClusterPeer]:
    peers: list[ClusterPeer] = []
    for number, each in enumerate(arguments):
        joining = {"join": peers[0].addresses, "secret": peers[0].secret} if peers else {}
        opening = ClusterPeer.open(folder / str(number), name=f"n{number}", **each, **joining)
        peers.append(await stack.enter_async_context(opening))
    return peers


async def test_members_store_move_and_remove_content_and_a_watch_reports_it(tmp_path: Path) -> None:
    stores = [SetStore(), SetStore()]
    async with AsyncExitStack() as stack:
        first, second = await start_cluster(stack, tmp_path, *map(local, stores))
        events = await stack.enter_async_context(aclosing(first.watch()))
        members = tuple(sorted([first.peer_id, second.peer_id]))
        assert LeaderChanged(first.peer_id) == await anext(events)
        assert MembersChanged(members) == await anext(events)

        pin = await second.pin(cid(1), name="report", replication=2, wait=True)
        assert [{cid(1)}, {cid(1)}] == [store.cids for store in stores]
        assert f"{cid(1)}: n0 pinned, n1 pinned" == str(await first.status(cid(1)))
        assert ["report"] == [each.name async for each in first.pins()]
        assert pin.allocations == (await first.get(cid(1))).allocations
        added = await anext(events)
        assert (PinAdded, "report") == (type(added), added.pin.name)
        async for event in events:
            assert isinstance(event, StatusChanged)
            if event.status.copies == 2:
                break

        await second.unpin(cid(1), wait=True)
        assert [set(), set()] == [store.cids for store in stores]
        assert PinRemoved(cid(1)) == await anext(events)

        assert second.peer_id == await first.transfer_leadership()
        assert {"n0", "n1"} == {peer.peername for peer in await second.peers()}
        await second.remove_peer(first.peer_id)
        assert [second.peer_id] == [peer.id for peer in await second.peers()]


async def test_allocator_chooses_the_holder_by_its_tags(tmp_path: Path, monkeypatch) -> None:
    # A wait for the metrics of the member without content would exceed the test's timeout.
    monkeypatch.setattr("node.embedding.local_cluster.METRICS_S", 600)

    def cold_only(_pin, candidates):
        return [each for each in candidates if each.tags.get("tier") == "cold"]

    stores = [SetStore(), SetStore()]
    cold = {"informer.tags.tags": {"group": "default", "tier": "cold"}}
    async with AsyncExitStack() as stack:
        first, *_ = await start_cluster(
            stack,
            tmp_path,
            local(stores[0], allocator=cold_only),
            local(stores[1], settings=cold),
            local() | {"store": None, "ipfs": "none"},
        )
        for number in range(5):
            await first.pin(cid(number), replication=1, wait=True)
        with pytest.raises(NotDone, match="allocator accepted only 1 of 2"):
            await first.pin(cid("two"), replication=2)

        assert [0, 5] == [len(store.cids) for store in stores]
        assert await first.get(cid("two")) is None


async def test_each_failure_has_the_class_of_its_outcome(tmp_path: Path) -> None:
    class Failing(SetStore):
        def pin(self, cid: str) -> None:
            raise OSError("the tape is torn")

    async with ClusterPeer.open(tmp_path, **local(Failing())) as peer:
        with pytest.raises(InvalidRequest):
            await peer.pin(cid(1), replication=(3, 2))
        with pytest.raises(NotDone, match="not enough peers"):
            await peer.pin(cid(1), replication=2)
        with pytest.raises(NotFound):
            await peer.unpin(cid(1))
        for is_car in (False, True):
            with pytest.raises(Unavailable, match="no IPFS daemon to take an upload"):
                await peer.add(b"text", car=is_car)
        with pytest.raises(WaitFailed, match="the tape is torn"):
            await peer.pin(cid(1), wait=True)
        assert await peer.get(cid(1)) is not None
    with pytest.raises(Unavailable):
        await peer.pin(cid(2))


def _process_settings() -> object:
    handlers = [signal.getsignal(each) for each in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)]
    interpreter = gc.get_threshold(), gc.get_freeze_count(), sys.getswitchinterval()
    return handlers, interpreter, resource.getrlimit(resource.RLIMIT_NOFILE)


def _listening_ports() -> set[int]:
    inodes = {str(each.resolve().name) for each in Path("/proc/self/fd").iterdir()}
    rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:])
    return {int(r[1][-4:], 16) for r in rows if r[3] == "0A" and f"socket:[{r[9]}]" in inodes}


async def test_peer_leaves_the_process_alone_and_opens_http_ports_only_on_request(
    tmp_path: Path,
) -> None:
    gc.unfreeze()  # The count of frozen objects falls when one of them is freed.
    before, ports = _process_settings(), _listening_ports()
    async with ClusterPeer.open(tmp_path, **local(api=ANY_PORT)) as peer:
        async with httpx.AsyncClient(trust_env=False) as http:
            assert peer.peer_id == (await http.get(f"{peer.api_url}/id")).json()["id"]
        assert 2 == len(_listening_ports() - ports)
    async with ClusterPeer.open(tmp_path, store=SetStore()) as peer:
        assert peer.api_url is None
        assert {int(peer.addresses[0].split("/")[4])} == _listening_ports() - ports
        assert before == _process_settings()
    gc.freeze()


async def test_daemon_and_program_open_the_same_folder_in_turn(tmp_path: Path) -> None:
    port, store = free_ports(1)[0], SetStore()
    folder = tmp_path / "peer"
    async with ClusterPeer.open(folder, **local(store, api=f"/ip4/127.0.0.1/tcp/{port}")) as peer:
        await peer.pin(cid(1), wait=True)
    daemon = Daemon(folder, f"http://127.0.0.1:{port}", peer.peer_id)
    daemon.start()
    try:
        daemon.wait_until(lambda status: status["leader"])
        with pytest.raises(FolderError, match="raft/LOCK is locked"):
            async with ClusterPeer.open(folder, store=store):
                pass
        assert cid(1) == json.loads(daemon.command("pin", "ls", "--json").stdout)["cid"]
        assert "has pinned content in the store of a program" in daemon.said()
        assert 0 == daemon.command("pin", "add", cid(2)).returncode
    finally:
        assert 0 == daemon.stop()
    async with ClusterPeer.open(folder, store=store) as again:
        assert peer.peer_id == again.peer_id
        assert {cid(1), cid(2)} == {pin.cid_text async for pin in again.pins()}


async def test_refused_second_peer_leaves_the_folder_locked_against_go(tmp_path: Path) -> None:
    lock_as_go = (
        "import fcntl, sys; fcntl.lockf(open(sys.argv[1], 'w'), fcntl.LOCK_EX | fcntl.LOCK_NB)"
    )
    command = [sys.executable, "-c", lock_as_go, tmp_path / "cluster.lock"]
    async with ClusterPeer.open(tmp_path, **local()):
        for secret in (None, "0f" * 32):
            with pytest.raises(FolderError, match="is running on this folder"):
                async with ClusterPeer.open(tmp_path, **local(secret=secret)):
                    pass
        tried = await trio.run_process(command, check=False, capture_stderr=True)

    assert b"BlockingIOError" in tried.stderr


async def test_peer_reports_nothing_from_the_log_that_it_replays_after_a_crash(
    tmp_path: Path,
) -> None:
    async with ClusterPeer.open(tmp_path / "running", **local()) as peer:
        await peer.pin(cid(1))
        await peer.unpin(cid(1))
        await peer.pin(cid(1), wait=True)
        # This copy lacks the snapshot that a peer takes when it stops.
        shutil.copytree(tmp_path / "running" / "raft", tmp_path / "raft")
    shutil.rmtree(tmp_path / "running" / "raft")
    (tmp_path / "raft").rename(tmp_path / "running" / "raft")

    async with (
        ClusterPeer.open(tmp_path / "running", **local()) as peer,
        aclosing(peer.watch()) as events,
    ):
        await anext(events)
        assert "unpinned" != (await peer.status(cid(1))).peers[peer.peer_id].status
        await peer.pin(cid(2))
        while not isinstance(first := await anext(events), PinAdded | PinRemoved):
            pass

    assert cid(2) == first.pin.cid_text


async def test_error_of_the_block_is_raised_as_it_is_and_frees_the_folder(tmp_path: Path) -> None:
    with pytest.raises(KeyError):
        async with ClusterPeer.open(tmp_path, **local()):
            raise KeyError
    with trio.CancelScope() as scope:
        async with ClusterPeer.open(tmp_path, **local()):
            scope.cancel()
            await trio.sleep_forever()

    async with ClusterPeer.open(tmp_path, **local()) as peer:
        assert (await peer.pin(cid(1))).cid_text == cid(1)


async def test_peer_with_a_wrong_secret_says_why_and_joins_with_the_right_one(
    tmp_path: Path,
) -> None:
    async with ClusterPeer.open(tmp_path / "a", **local()) as first:
        joining = local(join=first.addresses)
        with pytest.raises(Unavailable, match=r"has not joined within 2 s: .*secret"):
            async with ClusterPeer.open(
                tmp_path / "b", secret="0f" * 32, join_timeout_s=2, **joining
            ):
                pass
        async with ClusterPeer.open(tmp_path / "b", secret=first.secret, **joining) as second:
            assert 2 == len(await second.peers())


async def test_join_timeout_does_not_end_the_installation_of_a_snapshot(autojump_clock) -> None:
    async with a_world() as world, world.peer(PEERS[0], None) as consensus:
        blank = consensus.status()
        installing = replace(blank, incoming_snapshot=SnapshotProgress(10, 10))
        consensus.status = lambda: installing if trio.current_time() < 25 else blank  # type: ignore[method-assign]
        with pytest.raises(RaftError):
            await _wait_until_ready(consensus, 10)

        assert trio.current_time() == pytest.approx(30)


async def test_founder_that_is_told_to_join_does_not_stay_alone_silently(tmp_path: Path) -> None:
    async with ClusterPeer.open(tmp_path / "a", **local()) as first:
        async with ClusterPeer.open(tmp_path / "b", **local(secret=first.secret)):
            pass
        with pytest.raises(FolderError, match="only member"):
            async with ClusterPeer.open(tmp_path / "b", **local(join=first.addresses)):
                pass


async def test_member_that_is_told_to_join_another_cluster_warns_and_stays_in_its_own(
    tmp_path: Path, caplog
) -> None:
    async with AsyncExitStack() as stack:
        (stranger,) = await start_cluster(stack, tmp_path / "other", local())
        (first,) = await start_cluster(stack, tmp_path, local())
        async with ClusterPeer.open(
            tmp_path / "1", **local(join=first.addresses, secret=first.secret)
        ):
            assert "names no member" not in caplog.text

        async with ClusterPeer.open(tmp_path / "1", **local(join=stranger.addresses)) as second:
            assert "join= names no member of this peer's cluster" in caplog.text
            assert {first.peer_id, second.peer_id} == set(map(str, second.consensus.peers()))


async def test_members_open_again_on_new_ports_and_after_a_removal(tmp_path: Path) -> None:
    async with AsyncExitStack() as stack:
        await start_cluster(stack, tmp_path, local(), local())
    async with AsyncExitStack() as stack:
        first, second = await start_cluster(stack, tmp_path, local(), local())
        await second.pin(cid(1))
        await first.remove_peer(first.peer_id)

    for join in ((), first.addresses):
        async with ClusterPeer.open(tmp_path / "1", **local(join=join)) as last:
            assert await last.get(cid(1))
    with pytest.raises(Unavailable, match="call add_peer"):
        async with ClusterPeer.open(
            tmp_path / "0", **local(join=last.addresses, join_timeout_s=0.1)
        ):
            pass


def test_asyncio_program_is_told_which_class_to_use(tmp_path: Path) -> None:
    async def main() -> None:
        async with ClusterPeer.open(tmp_path / "peer", **local()):
            pass

    with pytest.raises(RuntimeError, match="AsyncioClusterPeer"):
        asyncio.run(main())
    assert not (tmp_path / "peer").exists()
