"""``add --skip-unchanged`` gives the CIDs of whole uploads, with real Kubos and beside a Go member."""

import logging
import os
import time
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest
import trio

from node import AsyncClusterClient, BlockingClusterPeer, ClusterClient
from tests.support.long_cases import first_in_ci
from tests.support.processes.cluster import ADDRESS, Cluster, open_cluster, running_kubo
from tests.support.processes.daemons import Daemon

pytestmark = pytest.mark.ipfs_cluster

_AGE_S = 2.1
"""A younger file is not remembered."""
_LONG_NAMES = 1121
"""With CIDs of version 0, this many names of 200 bytes are one more than fit into a plain folder."""
_OPTIONS = (
    "",
    "--cid-version 1 --wrap-with-directory",
    "--layout trickle --raw-leaves --chunker size-1000",
    "--hash blake2b-256 --chunker rabin",
)


@pytest.fixture(scope="module")
def cluster(network: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with open_cluster(tmp_path_factory.mktemp("skip"), "python go", leader="python") as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def _own_lists(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))


def make_site(site: Path, long_names: int = 0) -> Path:
    files = {"a/empty": 0, "a/large": 700_000, "a/b/c": 1, "ü +%.txt": 9, os.fsdecode(b"\xff"): 9}
    for name, size_bytes in (files | {f"many/{n:0200}": 0 for n in range(long_names)}).items():
        (site / name).parent.mkdir(parents=True, exist_ok=True)
        (site / name).write_bytes(os.urandom(size_bytes))
    (site / "nothing").mkdir()
    (site / "link").symlink_to("a/large")
    time.sleep(_AGE_S)
    return site


def add(member: Daemon, site: Path, options: str) -> tuple[str, str]:
    """Return the root, and the standard error."""
    done = member.command("add", "-r", "--name", "", *options.split(), str(site))
    assert 0 == done.returncode, done.stderr
    return done.stdout.splitlines()[-1].split()[1], done.stderr


def edit_secretly(path: Path) -> None:
    before = path.stat()
    path.write_bytes(os.urandom(before.st_size))
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def edit_at_random(site: Path, rng: Random) -> None:
    folders = sorted(path for path in [site, *site.rglob("*")] if path.is_dir())
    for _ in range(rng.randrange(4)):
        files = sorted(path for path in rng.choice(folders).iterdir() if not path.is_dir())
        new, kind = rng.choice(folders) / f"new {rng.random()}", rng.randrange(5)
        if kind == 0:
            new.mkdir()
        elif kind == 1:
            new.symlink_to("anywhere")
        elif kind == 2 or not files:
            new.write_bytes(rng.randbytes(rng.choice([0, 10, 300_000])))
        elif (old := rng.choice(files)).name not in {"large", "c"} and old.parent.name != "many":
            old.unlink() if kind == 3 else old.rename(new)


def collect_all(cluster: Cluster) -> None:
    cluster.remove_all_pins()
    for member in cluster.members:
        cluster.wait_until(
            lambda kubo=member.kubo: (
                len(kubo.run("pin", "ls", "-t", "recursive").splitlines()) <= 1
            ),
            "Kubo has no pins",
        )
        member.kubo.collect_garbage()


@pytest.mark.parametrize("seed", first_in_ci(len(_OPTIONS), range(4 * len(_OPTIONS))))
def test_random_edits_give_the_cid_of_a_whole_upload(cluster: Cluster, tmp_path, seed: int) -> None:
    rng, options, (python, go) = Random(seed), _OPTIONS[seed % len(_OPTIONS)], cluster.members
    site = make_site(tmp_path / "site", _LONG_NAMES if seed % 2 == 0 else 0)
    assert "no earlier upload" in add(python, site, f"--skip-unchanged {options}")[1]

    for step in ("edit", "leave the limit of sharding", "collect", "edit"):
        edit_at_random(site, rng)
        if step == "edit":
            edit_secretly(site / rng.choice(["a/large", "a/b/c"]))
        elif step == "collect":
            collect_all(cluster)
        else:
            for path in sorted(site.glob("many/0*"))[:3]:
                path.unlink()

        cid, said = add(python, site, f"--skip-unchanged --wait {options}")

        assert ("the peer refused" if step == "collect" else "as unchanged") in said
        go.kubo.run("refs", "--offline", "--recursive", "--unique", cid)
        assert add(python, site, f"--no-pin --local {options}")[0] == cid


def test_go_daemon_gets_the_whole_folder(cluster: Cluster, tmp_path: Path) -> None:
    (python, go), site = cluster.members, make_site(tmp_path / "site")
    options = f"--skip-unchanged --host {go.url}"
    first, _ = add(python, site, options)
    collect_all(cluster)

    cid, said = add(python, site, options)

    assert first == cid
    assert "the daemon is a Go peer" in said
    go.kubo.run("refs", "--offline", "--recursive", cid)


def test_list_from_a_go_daemon_serves_at_a_python_daemon(cluster: Cluster, tmp_path: Path) -> None:
    (python, go), site = cluster.members, make_site(tmp_path / "site")
    options = f"--skip-unchanged --wait --host {go.url},{python.url}"
    first, _ = add(python, site, options)

    cid, said = add(python, site, options)

    assert (first, True) == (cid, "as unchanged" in said)


def test_clients_and_embedded_peers_skip(cluster: Cluster, tmp_path: Path, caplog) -> None:
    site, url = make_site(tmp_path / "site"), cluster.members[0].url
    caplog.set_level(logging.INFO, "node.api")

    async def add_in_trio() -> str:
        async with AsyncClusterClient(url) as client:
            return (await client.add(site, skip_unchanged=True, keep_names=True, name="b")).cid_text

    with (
        ClusterClient(url) as client,
        running_kubo(tmp_path / "ipfs") as kubo,
        BlockingClusterPeer.open(
            tmp_path / "peer", listen=f"/ip4/{ADDRESS}/tcp/0", ipfs=kubo.api_multiaddr
        ) as peer,
    ):
        for each in (client, peer):
            each.add(site, skip_unchanged=True)
        edit_secretly(site / "a/large")
        caplog.clear()

        pins = [each.add(site, skip_unchanged=True, name="a") for each in (client, peer)]

        cids = {*(pin.cid_text for pin in pins), trio.run(add_in_trio)}
        assert 3 == caplog.text.count("as unchanged")
        assert (site / "a/large").read_bytes() == peer.read(f"{pins[1].cid_text}/a/large")
        assert {client.add(site).cid_text} == cids
