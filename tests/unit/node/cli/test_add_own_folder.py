"""An upload leaves out the peer's own folder, and warns of other folders with keys."""

import asyncio
import re
import socket
from pathlib import Path
from urllib.parse import unquote_plus

import pytest
import trio

from node import AsyncioClusterPeer, BlockingClusterPeer, ClusterPeer
from node.embedding.local_cluster import LocalCluster
from tests.support.node.embedded_peers import cid, local
from tests.support.node.fake_daemon import ndjson
from tests.support.node.fakes import CID_V0

PEER_FILES = {"identity.json", "service.json", "kubo/repo/blocks/AB/x.data"}


def create(folder: Path, names: set[str]) -> None:
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text("data")


def files_in(body: bytes) -> set[str]:
    names = re.findall(r'filename="(.*)"\r\nContent-Type: application/octet', body.decode())
    return {unquote_plus(name).partition("/")[2] for name in names}


@pytest.fixture
def home(tmp_path: Path) -> Path:
    create(tmp_path / "home", {"photo"})
    return tmp_path / "home"


@pytest.fixture
def add(run, daemon):
    daemon.answers["POST /add"] = ndjson([{"name": "home", "cid": CID_V0, "size": 4}])

    def run_add(peer: Path, *words: object) -> tuple[set[str], str]:
        daemon.requests.clear()
        ran = run("-c", str(peer), "--host", daemon.url, "add", "-r", *map(str, words))
        assert 0 == ran.code
        return files_in(daemon.requests[0].body), ran.err

    return run_add


@pytest.mark.parametrize("flags", [["-H"], []])
@pytest.mark.parametrize("name", [".raft-node", "deep/peer"])
def test_own_folder_is_left_out_with_one_warning(add, home: Path, name: str, flags) -> None:
    create(home / name, PEER_FILES)
    (link := home.parent / "link").symlink_to(home / name)

    files, err = add(link, home, *flags)

    [warning] = err.splitlines()
    assert ({"photo"}, True) == (files, f"left out the peer's own folder (home/{name})" in warning)


def test_rule_for_the_own_folder_ends_the_warning_but_cannot_bring_it_back(add, home) -> None:
    create(home / "peer", PEER_FILES)

    assert ({"photo"}, "left out 1 ignored entry (home/peer)\n") == add(
        home / "peer", home, "--ignore=/peer"
    )
    assert {"photo"} == add(home / "peer", home, "--ignore=!peer")[0]


def test_own_folder_and_its_subfolders_are_stored_whole_if_they_are_given(add, home) -> None:
    create(peer := home / "peer", PEER_FILES)

    files, err = add(peer, peer)

    assert (PEER_FILES, True) == (files, "stored the folder of a peer" in err)
    assert ({"repo/blocks/AB/x.data"}, "") == add(peer, peer / "kubo")


@pytest.mark.parametrize("place", ["kubo", "kubo/repo/blocks"])
def test_kubo_that_a_link_puts_on_the_stored_disk_is_left_out(add, home, place: str) -> None:
    create(peer := home.parent / "peer", PEER_FILES)
    (peer / place).symlink_to((peer / place).rename(home / "moved"))

    files, err = add(peer, home)

    assert ({"photo"}, True) == (files, "own folder (home/moved)" in err)


def test_own_folder_is_recognised_under_a_second_path(add, home: Path, monkeypatch) -> None:
    """With a bind mount, the real path of the peer's folder is not the one below the stored folder."""
    create(home / "mount", PEER_FILES)
    (peer := home.parent / "peer").symlink_to(home / "mount")
    monkeypatch.setattr("os.path.realpath", lambda path, **_: str(path))

    assert {"photo"} == add(peer, home)[0]


def test_folder_without_a_peer_is_stored(add, home: Path) -> None:
    create(home, {"peer/notes"})

    assert ({"photo", "peer/notes"}, "") == add(home / "peer", home)


def test_folders_of_other_peers_and_of_kubo_are_stored_with_a_warning(add, home: Path) -> None:
    names = {"two/identity.json", "two/service.json", "ipfs/config", "ipfs/datastore_spec"}
    create(home, names | {"app/service.json", "app/config"})

    files, err = add(home.parent / "absent", home)

    assert (True, ["home/two", "home/ipfs"]) == (names < files, re.findall(r"\((.*)\)", err))


async def _with_trio(folder: Path, content: Path) -> None:
    async with ClusterPeer.open(folder, **local()) as peer:
        await peer.add(content)


async def _with_asyncio(folder: Path, content: Path) -> None:
    async with AsyncioClusterPeer.open(folder, **local()) as peer:
        await peer.add(content)


def _with_threads(folder: Path, content: Path) -> None:
    with BlockingClusterPeer.open(folder, **local()) as peer:
        peer.add(content)


@pytest.mark.slow
@pytest.mark.parametrize("form", ["trio", "asyncio", "threads"])
def test_embedded_peer_leaves_out_its_folder(home: Path, monkeypatch, caplog, form: str) -> None:
    bodies = []

    async def pin_without_blocks(self, _path, _query, body, timeout_s):
        bodies.append(b"".join([piece async for piece in body]))
        return [{"cid": (await self._pin(cid("home"), {}, timeout_s)).cid_text}]

    monkeypatch.setattr(LocalCluster, "_add", pin_without_blocks)
    arguments = home / "peer", home
    {
        "trio": lambda: trio.run(_with_trio, *arguments),
        "asyncio": lambda: asyncio.run(_with_asyncio(*arguments)),
        "threads": lambda: _with_threads(*arguments),
    }[form]()

    assert [{"photo"}] == list(map(files_in, bodies))
    assert "add left out the peer's own folder (home/peer)" in caplog.text


@pytest.mark.parametrize(("top", "rule"), [(".", "/two"), ("two", "/kubo/api.sock")])
def test_socket_of_a_managed_kubo_advises_to_leave_out_its_whole_peer(
    run, daemon, home, monkeypatch, top, rule
) -> None:
    create(home / "two", PEER_FILES)
    monkeypatch.chdir(home)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("two/kubo/api.sock")

    ran = run("--host", daemon.url, "add", "-r", str(home / top))

    assert (2, True) == (ran.code, f"--ignore {rule}`" in ran.err)
