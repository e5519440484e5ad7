"""Uploads to Python and Go holders whose IPFS daemons cannot reach each other."""

import json
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from node.ipfs.car import MAX_BLOCK_BYTES, Block
from pinstate.cid import cid_text, raw_sha256_cid
from tests.support.kubo.blocks import split
from tests.support.node.cars import DAG_JSON, IDENTITY, MD5, SHA256, SHA512, block, car, list_of
from tests.support.processes.cluster import PATIENCE_S, Cluster, open_cluster
from tests.support.processes.daemons import Daemon

pytestmark = pytest.mark.ipfs_cluster

_FORM = {"Content-Type": "multipart/form-data; boundary=end"}
_HEAD = b'--end\r\nContent-Disposition: form-data; name="file"; filename="file"\r\n\r\n'
_TAIL = b"\r\n--end--\r\n"

_BAD_OPTIONS = """
    chunker=zz chunker=size-0 chunker=size-x chunker=size--1 chunker=size-9999999 chunker=rabin-1-2-3
    chunker=rabin-100-50-200 chunker=rabin-a:20-30-40 hash=zz hash=blake2b-256 hash=md5&cid-version=1
    hash=identity&cid-version=1 hash=x11&cid-version=1 nocopy=true nocopy=true&raw-leaves=true
"""
_BAD_BLOCKS = (
    block(b"right")._replace(data=b"wrong"),
    block(b"no JSON", DAG_JSON),
    block(b"no known codec", 0x9999),
    block(b"a weak hash", hash_code=MD5),
)


@pytest.fixture(scope="module")
def cluster(network: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with open_cluster(
        tmp_path_factory.mktemp("uploads"), "python python go", leader="python"
    ) as cluster:
        kubos = [member.kubo for member in cluster.members]
        for kubo in kubos:
            kubo.post("swarm/filters/add", arg="/ip4/0.0.0.0/ipcidr/0")
            for other in kubos:
                kubo.post("swarm/disconnect", arg=f"/p2p/{other.peer_id}")
        yield cluster
        assert not any(kubo.post("swarm/peers")["Peers"] for kubo in kubos)


def new_text(size_bytes: int) -> str:
    return os.urandom(size_bytes // 2).hex()


def add(member: Daemon, query: str, body: str | Iterator[bytes]) -> dict[str, Any]:
    """Upload a text or a raw body, and return the last line of the response."""
    content = _HEAD + body.encode() + _TAIL if isinstance(body, str) else body
    with member.http() as http:
        answer = http.post(f"/add?{query}", content=content, headers=_FORM, timeout=PATIENCE_S)
    return json.loads(answer.text.splitlines()[-1])


def has_block(member: Daemon, cid: str) -> bool:
    return "Key" in member.kubo.post("block/stat", arg=cid, offline="true")


@pytest.mark.parametrize("number", [1, 2], ids=["python", "go"])
def test_holder_has_a_folder_when_its_upload_succeeds(
    cluster: Cluster, tmp_path: Path, number: int
) -> None:
    holder = cluster.members[number]
    texts = {"empty": "", "small": new_text(10), "large": new_text(3_000_000)}
    for name, text in texts.items():
        (tmp_path / name).write_text(text)
    options = f"-rQ --cid-version 1 --rmin 1 --rmax 1 --allocations {holder.peer_id}"

    done = cluster.members[0].command("add", *options.split(), str(tmp_path))

    cid = done.stdout.strip()
    assert holder.holds(cid), done.stderr
    holder.kubo.run("repo", "gc")
    paths = [f"{cid}/{name}" for name in texts]
    assert "".join(texts.values()) == holder.kubo.run("cat", "--offline", *paths)


@pytest.mark.parametrize("number", [1, 2], ids=["python", "go"])
def test_add_takes_a_minimum_alone_and_the_name_of_a_member(
    cluster: Cluster, tmp_path: Path, number: int
) -> None:
    holder, file = cluster.members[number], tmp_path / "notes"
    file.write_text(new_text(10))
    options = f"--host {holder.url} -Q --wait --rmin 1 --allocations {holder.name}"

    done = cluster.members[0].command("add", *options.split(), str(file))

    assert 0 == done.returncode, done.stderr
    with holder.http() as http:
        pin = http.get(f"/allocations/{done.stdout.strip()}").json()
    assert ("notes", 1, [holder.peer_id]) == (
        pin["name"],
        pin["replication_factor_max"],
        pin["allocations"],
    )


def test_upload_for_everywhere_has_two_copies_and_reaches_all(cluster: Cluster) -> None:
    cid = add(cluster.members[0], "", new_text(1000))["cid"]

    assert sum(member.holds(cid) for member in cluster.members) >= 2
    cluster.wait_until(lambda: all(m.holds(cid) for m in cluster.members), "all members hold it")


def test_local_upload_survives_a_collection_and_reaches_its_holder(cluster: Cluster) -> None:
    own, holder, _ = cluster.members
    query = f"local=true&replication=1&user-allocations={holder.peer_id}"

    cid = add(own, query, new_text(1000))["cid"]
    own.kubo.run("repo", "gc")

    cluster.wait_until(lambda: holder.holds(cid), "the holder has the upload")


@pytest.mark.parametrize(
    ("query", "takers"),
    [
        ("", [True, True, True]),
        ("replication=1&user-allocations={}", [True, False, True]),
        ("local=true", [True, False, False]),
    ],
)
def test_upload_without_pin_puts_its_blocks_on_the_holders(
    cluster: Cluster, query: str, takers: list[bool]
) -> None:
    own, _, go = cluster.members

    cid = add(own, f"no-pin=true&{query.format(go.peer_id)}", new_text(1000))["cid"]

    assert takers == [has_block(member, cid) for member in cluster.members]
    assert cid not in own.pins()
    assert not any(member.holds(cid) for member in cluster.members)


def test_response_equals_that_of_go_whatever_kubo_is_set_to(cluster: Cluster) -> None:
    own, _, go = cluster.members
    own.kubo.run("config", "--json", "Import", '{"CidVersion": 1, "UnixFSFileMaxLinks": 4}')
    query, text = f"chunker=size-100&replication=1&user-allocations={go.peer_id}", new_text(1000)

    assert add(own, query, text) == add(go, query, text)


def test_large_folder_has_the_cid_of_go_whatever_kubo_is_set_to(cluster: Cluster) -> None:
    own, _, go = cluster.members
    settings = {"UnixFSHAMTDirectorySizeEstimation": "disabled", "UnixFSDirectoryMaxLinks": 2}
    own.kubo.run("config", "--json", "Import", json.dumps(settings))
    names = [b"top/large/%d%b" % (number, b"x" * 4000) for number in range(70)]
    body = b"\r\n".join(_HEAD.replace(b'"file"\r', b'"%b"\r' % name) + b"text" for name in names)

    ours, theirs = (add(member, "local=true", iter([body, _TAIL])) for member in (own, go))

    assert ("top", theirs["cid"], theirs["size"]) == (ours["name"], ours["cid"], ours["size"])
    assert own.holds(ours["cid"])


@pytest.mark.parametrize(
    ("query", "body"),
    [
        *((query, b"text" * 99) for query in _BAD_OPTIONS.split()),
        ("wrap-with-directory=true", b"twice\r\n" + _HEAD),
        ("", b"\r\n" + _HEAD[:-2] + b"no header\r\n\r\n"),
        ("", b"\r\n" + _HEAD[:-2] + b"Content-Type: a/\r\n\r\n"),
        ("", b"\r\n--end--junk\r\n"),
        *(("format=car", car(bad.cid, bad)) for bad in _BAD_BLOCKS),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_mistake_that_only_kubo_finds_gets_400(cluster: Cluster, query: str, body: bytes) -> None:
    line = add(cluster.members[0], query, iter([_HEAD + body + _TAIL]))

    assert (400, "not-done") == (line["code"], line["outcome"]), line


def test_response_to_a_car_equals_that_of_go(cluster: Cluster) -> None:
    own, _, go = cluster.members
    root, blocks = split(new_text(100).encode())
    body = [_HEAD, car(root, *map(Block._make, blocks.items())), _TAIL]
    query = f"format=car&replication=1&user-allocations={go.peer_id}"

    assert add(own, query, iter(body)) == add(go, query, iter(body))


@pytest.mark.parametrize("number", [1, 2], ids=["python", "go"])
def test_holder_has_a_dag_that_came_in_two_cars(
    cluster: Cluster, tmp_path: Path, number: int
) -> None:
    own, holder = cluster.members[0], cluster.members[number]
    first = [block(os.urandom(9), hash_code=code) for code in (SHA512, IDENTITY, SHA256)]
    large = block(os.urandom(MAX_BLOCK_BYTES))
    root = list_of(*first, large)
    (tmp_path / "first").write_bytes(car(root.cid, *first))
    (tmp_path / "last").write_bytes(car(root.cid, large, root))
    add_car = f"add --format car -Q --rmin 1 --rmax 1 --allocations {holder.peer_id}".split()
    cid = cid_text(root.cid)

    early = own.command(*add_car, str(tmp_path / "last"))
    assert ("", True) == (early.stdout, "whole DAG" in early.stderr)
    assert cid == own.ctl(*add_car, "--no-pin", str(tmp_path / "first")).stdout.strip()
    assert all(has_block(holder, cid_text(each.cid)) for each in first)
    assert (False, False) == (cid in own.pins(), own.holds(cid))
    done = own.command(*add_car, str(tmp_path / "last"))

    assert (cid, True) == (done.stdout.strip(), holder.holds(cid)), done.stderr
    cluster.wait_until(lambda: not own.holds(cid), "the temporary pin is removed")


def test_body_that_ends_within_the_head_of_its_second_file_is_refused(cluster: Cluster) -> None:
    line = add(cluster.members[0], "", iter([_HEAD, b"first\r\n", _HEAD[:7]]))

    assert (400, "not-done") == (line["code"], line["outcome"])


def test_folder_that_is_sent_as_a_file_is_refused(cluster: Cluster) -> None:
    """Kubo would store an empty file, and skip the content of the folder."""
    inside = _HEAD.replace(b'filename="file"', b'filename="file/inside"')

    line = add(cluster.members[0], "", iter([_HEAD, b"\r\n", inside, b"text", _TAIL]))

    assert (400, "not-done") == (line["code"], line["outcome"])
    assert "application/x-directory" in line["message"]


def test_upload_fails_if_garbage_collection_removes_its_first_blocks(cluster: Cluster) -> None:
    own, data = cluster.members[0], os.urandom(600_000)  # Kubo writes blocks in batches.
    first = cid_text(raw_sha256_cid(data[:2000]))

    def body() -> Iterator[bytes]:
        yield _HEAD + data
        cluster.wait_until(lambda: has_block(own, first), "the first block is stored")
        own.kubo.run("repo", "gc")
        yield _TAIL

    line = add(own, "local=true&raw-leaves=true&chunker=size-2000", body())

    assert (502, "not-done") == (line["code"], line["outcome"])
    assert "garbage collection" in line["message"]


def test_removal_of_a_sharded_file_spares_the_shards_of_another(cluster: Cluster) -> None:
    own, _, go = cluster.members
    query = (
        f"shard=true&shard-size=1500&chunker=size-1000&replication=1&user-allocations={go.peer_id}"
    )
    shared = new_text(2000)

    def sharded() -> dict[str, dict[str, Any]]:
        return {p["cid"]: p for p in own.get("/allocations?filter=all") if p["type"] != "pin"}

    def add_sharded(name: str) -> str:
        dag = add(go, f"{query}&name={name}", shared + new_text(1000))["cid"]
        cluster.wait_until(lambda: name in {p["name"] for p in sharded().values()}, "a meta pin")
        # This peer gets the cluster DAG, but not the blocks of the shards.
        assert dag == own.kubo.run("dag", "put", stdin=go.kubo.run("dag", "get", dag).encode())
        return sharded()[dag]["reference"]

    first = add_sharded("first")
    parts = set(sharded())
    second = add_sharded("second")
    assert len(sharded()) < 2 * len(parts)

    for root, left in ((second, parts), (first, set())):
        assert 0 == own.ctl("pin", "rm", "--no-status", root).returncode
        cluster.wait_until(lambda root=root: root not in sharded(), "the meta pin is removed")
        assert left == set(sharded())
