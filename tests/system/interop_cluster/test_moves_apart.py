"""Moves, drains and repairs between Python and Go holders whose IPFS daemons cannot reach each other."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.processes.cluster import Cluster, apart, open_cluster
from tests.support.processes.daemons import Daemon
from tests.system.interop.kubo_blocks import file_of

pytestmark = pytest.mark.ipfs_cluster


@pytest.fixture(scope="module")
def cluster(network: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    # Go's waiting pin of a CID of version 0 notices no sent block, and is retried only after this time.
    environment = {"CLUSTER_IPFSHTTP_PINTIMEOUT": "5s"}
    folder = tmp_path_factory.mktemp("apart")
    with (
        open_cluster(
            folder, "python python go", leader="python", environment=environment
        ) as cluster,
        apart([member.kubo for member in cluster.members]),
    ):
        yield cluster


def allocate(asked: Daemon, cid: str, *holders: Daemon, mode: str = "recursive") -> None:
    names = ",".join(holder.peer_id for holder in holders)
    query = f"replication={len(holders)}&user-allocations={names}&mode={mode}"
    with asked.http() as http:
        http.post(f"/pins/{cid}?{query}").raise_for_status()


def new_file(member: Daemon, folder: Path, cid_version: int) -> tuple[str, str]:
    """Put a file of several blocks on the Kubo of ``member``. Return its CID and text."""
    text = os.urandom(400_000).hex()
    (folder / "file").write_text(text)
    options = ("-Q", "--pin=false", f"--cid-version={cid_version}")
    return member.kubo.run("add", *options, str(folder / "file")).strip(), text


def can_read(member: Daemon, files: dict[str, str]) -> bool:
    return "".join(files.values()) == member.kubo.run("cat", "--offline", *files)


def test_moved_content_reaches_python_and_go(cluster: Cluster, tmp_path: Path) -> None:
    old, *new = cluster.members
    files = dict(new_file(old, tmp_path, version) for version in (0, 1))
    direct, _ = new_file(old, tmp_path, 1)
    # Under a Go leader, a Go member takes a direct pin for recursive once its log has a recursive one.
    allocate(old, direct, *new, mode="direct")
    for cid in files:
        allocate(old, cid, old)
    cluster.wait_until(lambda: old.holds(*files), "the old holder has the files")

    for cid in files:
        allocate(old, cid, *new)

    cluster.wait_until(lambda: all(m.holds(*files) for m in new), "the new holders have the files")
    cluster.wait_until(lambda: not any(map(old.holds, files)), "the old holder has unpinned")
    leaf = old.kubo.run("refs", direct).split()[0]
    for member in new:
        cluster.wait_until(
            lambda m=member: direct in m.kubo.post("pin/ls", type="direct").get("Keys", {}),
            "the new holder has the direct pin",
        )
        assert can_read(member, files)
        assert "Key" not in member.kubo.post("block/stat", arg=leaf, offline="true")


def test_repair_fills_an_emptied_kubo(cluster: Cluster, tmp_path: Path) -> None:
    whole, emptied, _ = cluster.members
    cid, text = new_file(whole, tmp_path, 0)
    allocate(whole, cid, whole, emptied)
    cluster.wait_until(lambda: emptied.holds(cid), "both holders have the file")
    emptied.kubo.run("pin", "rm", cid)
    emptied.kubo.run("repo", "gc")

    done = whole.command("pin", "repair")

    assert 0 == done.returncode, done.stderr
    cluster.wait_until(lambda: emptied.holds(cid), "the emptied holder has the file")
    assert can_read(emptied, {cid: text})


def test_go_holder_with_a_bad_sector_is_replaced(cluster: Cluster, tmp_path: Path) -> None:
    whole, spare, go = cluster.members
    cid, text = new_file(whole, tmp_path, 0)
    go.kubo.run("add", "--pin=false", str(tmp_path / "file"))
    root = file_of(go.kubo, cid)
    root.unlink()
    root.symlink_to("/proc/self/mem")  # Address 0 is not mapped, so a read fails with EIO.

    allocate(whole, cid, whole, go)

    cluster.wait_until(lambda: spare.holds(cid), "another member has the file")
    assert can_read(spare, {cid: text})


@pytest.mark.long
def test_drain_brings_many_pins_to_the_others(cluster: Cluster) -> None:
    cluster.remove_all_pins()
    drained, *others = cluster.members
    files = {drained.kubo.add(text): text for text in (os.urandom(8).hex() for _ in range(40))}
    for cid in files:
        allocate(drained, cid, drained)
    cluster.wait_until(lambda: drained.holds(*files), "the member has the files")

    done = drained.command("peers", "drain", drained.peer_id)

    assert 0 == done.returncode, done.stderr
    shares = [{cid: files[cid] for cid in files if member.holds(cid)} for member in others]
    assert files == shares[0] | shares[1]
    assert all(can_read(m, share) for m, share in zip(others, shares, strict=True) if share)
