"""A copy of a peer's folder does not start beside its original. The peers use real connections."""

import shutil
from contextlib import asynccontextmanager
from pathlib import Path
from unittest.mock import patch

import pytest
import trio

from node import ClusterPeer
from node.config import Folder
from node.errors import FolderError
from node.swarm.own_addresses import LAST_ADDRESSES
from raft_over_libp2p.host import open_swarm
from raft_over_libp2p.host.endpoint import without_peer_id
from tests.support.node.embedded_peers import cid, local
from tests.support.processes.daemons import free_ports

pytestmark = pytest.mark.slow


@pytest.fixture
def address() -> str:
    return f"/ip4/127.0.0.1/tcp/{free_ports(1)[0]}"


async def make_copy(folder: Path, address: str, **arguments: object) -> tuple[Path, Path]:
    """Run a new peer at ``address``. Return its folder, and a copy."""
    async with ClusterPeer.open(folder / "original", **local(listen=address, **arguments)) as peer:
        await peer.pin(cid("kept"))
    return folder / "original", shutil.copytree(folder / "original", folder / "copy")


async def start(folder: Path, **arguments: object) -> None:
    async with ClusterPeer.open(folder, **local(**arguments)) as peer:
        await peer.unpin(cid("kept"))


async def test_refusal_lasts_until_it_is_cleared_and_the_original_is_gone(
    tmp_path, address
) -> None:
    original, copy = await make_copy(tmp_path, address)
    async with ClusterPeer.open(original, **local(listen=address)) as peer:
        mark = copy / f"clone-of-{peer.peer_id}"
        for _ in range(2):
            mark.unlink(missing_ok=True)
            with pytest.raises(
                FolderError, match=f"(?s)at {address}.*state export.*delete {mark}$"
            ):
                await start(copy)

    with pytest.raises(FolderError, match="at an earlier start"):
        await start(copy)
    mark.unlink()
    await start(copy)


async def test_clone_neither_opens_its_log_nor_starts_its_kubo(tmp_path, address) -> None:
    original, copy = await make_copy(tmp_path, address)
    async with ClusterPeer.open(original, **local(listen=address)):
        with (
            patch("node.embedding.peer_folder.set_up"),
            patch("node.embedding.running_peer.ManagedKubo.open", side_effect=AssertionError),
            patch("node.embedding.running_peer.Consensus.open", side_effect=AssertionError),
            pytest.raises(FolderError, match="seems to be a copy"),
        ):
            await start(copy, ipfs="managed")


async def test_original_is_found_on_the_port_that_the_system_chose(tmp_path) -> None:
    async with ClusterPeer.open(tmp_path / "original", **local()) as peer:
        copy = shutil.copytree(tmp_path / "original", tmp_path / "copy")
        with pytest.raises(FolderError, match=without_peer_id(peer.addresses[0])):
            await start(copy)


@pytest.mark.parametrize("record", [None, b"", b"/ip4/127.0.0.1/tcp/0\r\n", b"x\x9c\xff"])
async def test_peerstore_stands_in_for_a_missing_or_damaged_record(
    tmp_path, address, record
) -> None:
    original, copy = await make_copy(tmp_path, address)
    for folder in (original, copy):
        (folder / LAST_ADDRESSES).unlink()
        if record is not None:
            (folder / LAST_ADDRESSES).write_bytes(record)

    async with ClusterPeer.open(original, **local(listen=address)) as peer:
        (copy / "peerstore").write_text(peer.addresses[0])
        with pytest.raises(FolderError, match="seems to be a copy"):
            await start(copy)


async def test_moved_peer_starts_although_another_one_has_its_address(tmp_path, address) -> None:
    moved, _ = await make_copy(tmp_path, address, secret="ab" * 32)
    before = (moved / LAST_ADDRESSES).read_bytes()

    async with ClusterPeer.open(tmp_path / "other", **local(listen=address, secret="ab" * 32)):
        await start(moved)

    assert before != (moved / LAST_ADDRESSES).read_bytes()


async def test_peer_does_not_find_itself_behind_an_old_address(tmp_path, address) -> None:
    alias = address.replace("/ip4/127.0.0.1", "/dns4/localhost")
    moved, _ = await make_copy(tmp_path, alias)

    await start(moved, listen=address)

    assert not list(moved.glob("clone-of-*"))


async def test_folder_is_locked_while_a_silent_old_address_is_dialled(tmp_path, address) -> None:
    moved, _ = await make_copy(tmp_path, address, settings={"cluster.dial_peer_timeout": "1s"})
    [silent] = await trio.open_tcp_listeners(int(address.rpartition("/")[2]), host="127.0.0.1")

    async with silent, trio.open_nursery() as nursery:
        nursery.start_soon(start, moved)
        stream = await silent.accept()
        with pytest.raises(FolderError, match="is running on this folder"):
            await start(moved)
    await stream.aclose()


async def test_folder_stays_locked_until_the_ending_peer_answers_no_more(tmp_path, address) -> None:
    """A new process searches for its original as soon as it gets the lock."""
    folder, was_locked = tmp_path / "peer", []

    @asynccontextmanager
    async def swarm_that_checks_the_lock(*args: object, **named: object):
        async with open_swarm(*args, **named) as swarm:
            yield swarm
            with pytest.raises(FolderError, match="is running on this folder"):
                await start(folder)
            was_locked.append(True)

    with patch("node.embedding.running_peer.open_swarm", swarm_that_checks_the_lock):
        async with ClusterPeer.open(folder, **local(listen=address)) as peer:
            await peer.pin(cid("kept"))

    assert ([True], []) == (was_locked, list(folder.glob("clone-of-*")))
    await start(folder)


async def test_malformed_announcements_do_not_stop_a_moved_peer(tmp_path, address) -> None:
    moved, _ = await make_copy(tmp_path, address)
    own, sent = Folder(moved).load_identity({}).peer_id, []

    async def discover(announced, _listening, found) -> None:
        sent.append(announced)
        odd = ("", "?", "/ip4/1", "/ip4/127.0.0.1", "/ip4/127.0.0.1/udp/0/quic-v1", "/p2p-circuit")
        found([f"{each}/p2p/{own}" for each in odd])

    with patch("node.embedding.clone_search.discover", discover), patch("node.member.discover"):
        await start(moved, settings={"cluster.mdns_interval": "10s"})

    assert [()] == sent
