"""Random trees that real Kubo imports are read through a peer, and compared with Kubo's answers."""

import os
import random
from pathlib import Path
from urllib.parse import quote

import httpx
import pytest

from node import ClusterClient
from node.ipfs.car import CarReader
from tests.support.processes.cluster import PATIENCE_S, open_cluster
from tests.support.processes.kubo import Kubo

pytestmark = pytest.mark.ipfs_cluster

_NAMES = (
    b"a b",
    b"-rf",
    b".hidden",
    b"%2F?#",
    b"line\nbreak",
    b"\xff\xfe",
    "größe".encode(),
    b"n" * 200,
)
_LAYOUTS = (
    "--cid-version=0 --chunker=size-1000 --max-file-links=3",
    "--cid-version=1 --trickle --chunker=size-500 --max-file-links=4 --inline",
    "--cid-version=0 --trickle --chunker=rabin-128-512-2048 --max-directory-links=3",
    "--cid-version=1 --hash=blake2b-256 --chunker=buzhash --max-directory-links=2 --max-hamt-fanout=8",
)


def _fill(folder: Path, dice: random.Random, depth: int) -> None:
    folder.mkdir()
    for name in dice.sample(_NAMES, dice.randint(0 if depth else 5, len(_NAMES))):
        path, roll = folder / os.fsdecode(name), dice.random()
        if roll < 0.2 and depth < 2:
            _fill(path, dice, depth + 1)
        elif roll < 0.35:
            path.symlink_to(os.fsdecode(dice.choice((b"../missing", *_NAMES))))
        else:
            path.write_bytes(dice.randbytes(dice.choice((0, 1, 1000, dice.randrange(9000)))))


def _described(path: Path) -> object:
    if path.is_symlink():
        return path.readlink()
    if path.is_dir():
        return {entry.name: _described(entry) for entry in path.iterdir()}
    return path.read_bytes()


def _random_query(dice: random.Random, size_bytes: int) -> str:
    first, last = sorted(dice.choices(range(size_bytes + 500), k=2))
    if last < size_bytes:
        first, last = (each - dice.choice((0, size_bytes)) for each in (first, last))
    ranges = (f"entity&entity-bytes={first}:{end}" for end in (last, last, "*"))
    scope = dice.choice(("block", "entity", "all", *ranges))
    dups = dice.choice(("", "&car-dups=y", "&car-dups=n"))
    return "format=raw" if dice.random() < 0.1 else f"format=car&dag-scope={scope}{dups}"


def _compare_gateways(urls: list[str], source: Path, dice: random.Random) -> None:
    paths = sorted(source.rglob("*"))
    paths += [source, source / "ranges", source / "repeated"] * (len(paths) // 4)
    with httpx.Client(timeout=PATIENCE_S) as http:
        for path in dice.choices(paths, k=60):
            names = quote(bytes(path).removeprefix(bytes(source)))
            asked = f"{names}?{_random_query(dice, path.lstat().st_size)}"
            ours, theirs = (http.get(url + asked).raise_for_status() for url in urls)
            assert theirs.headers["x-ipfs-roots"] == ours.headers["x-ipfs-roots"], asked
            if "format=car" in asked:  # A list of blocks shows a difference better than bytes do.
                assert CarReader().feed(theirs.content) == CarReader().feed(ours.content), asked
            assert theirs.content == ours.content, asked


def _compare(client: ClusterClient, kubo: Kubo, url: str, folder: Path, seed: int) -> None:
    dice = random.Random(seed)
    source, ours, theirs, car = (folder / f"{name}-{seed}" for name in ("in", "out", "get", "car"))
    _fill(source, dice, 0)
    data = dice.randbytes(40_000)
    (source / "ranges").write_bytes(data)
    (source / "repeated").write_bytes(dice.randbytes(2000) * 9)
    layout = _LAYOUTS[seed % len(_LAYOUTS)].split()
    cid = kubo.run("add", "-rQH", "--pin=false", *layout, str(source))
    client.pin(cid, wait=True)

    client.download(cid, ours)
    kubo.run("get", cid, "-o", str(theirs))
    assert _described(source) == _described(theirs) == _described(ours), seed
    for _ in range(5):
        first, last = sorted(dice.sample(range(len(data)), 2))
        answer = httpx.get(f"{url}/ipfs/{cid}/ranges", headers={"range": f"bytes={first}-{last}"})
        assert data[first : last + 1] == answer.content, seed
    gateway = (kubo.folder / "gateway").read_text()
    _compare_gateways([f"{each}/ipfs/{cid}" for each in (url, gateway)], source, dice)

    client.download(cid, car, car=True)
    client.unpin(cid, wait=True)
    kubo.run("repo", "gc")
    assert "success" in kubo.run("--offline", "dag", "import", str(car)), seed


@pytest.mark.usefixtures("network")
def test_random_trees_are_read_back_equal_to_ipfs_get(tmp_path: Path) -> None:
    with open_cluster(tmp_path, "python") as cluster:
        [member] = cluster.members
        member.kubo.stop()
        member.kubo.run("config", "Addresses.Gateway", "/ip4/127.0.0.1/tcp/0")
        member.kubo.start()
        cluster.wait_until((member.kubo.folder / "gateway").exists, "Kubo's gateway listens")
        cluster.wait_until_ready()
        with ClusterClient(member.url) as client:
            for seed in range(int(os.environ.get("READ_SEEDS", len(_LAYOUTS)))):
                _compare(client, member.kubo, member.url, tmp_path, seed)
