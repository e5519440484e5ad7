"""Uploads: the options for the IPFS daemon, the lines of the response, and the pins."""

import json
import tempfile
from pathlib import Path
from typing import Any

import pytest
import trio

from node.errors import IPFSError, IPFSUnavailable
from node.http.rest.app import build_app
from node.http.upload import held_lines
from node.ipfs import importer
from pinstate.cid import parse_cid
from pinstate.pin import PinMode
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD
from tests.support.node.fakes import CID_V0, CID_V1, api_config, client_of, fake_backend
from tests.support.node.upload_fakes import Cluster

FILE = {"Name": "tree/a", "Hash": CID_V1, "Size": "12"}
FOLDER = {"Name": "tree", "Hash": CID_V0, "Size": "64"}
CTL_QUERY = (
    "chunker=size-262144&cid-version=0&format=unixfs&hash=sha2-256&hidden=false&layout=&local=false&"
    "mode=recursive&name=&no-pin=false&nocopy=false&progress=false&raw-leaves=false&recursive=true&"
    "replication-max=0&replication-min=0&shard=false&shard-size=104857600&stream-channels=true&"
    "user-allocations=&wrap-with-directory=false"
)
"""What ``ipfs-cluster-ctl add -r`` sends."""


async def _add(
    folder: Path, query: str = "", *, cluster: Cluster | None = None, **request: Any
) -> tuple[int, list[Any], Cluster]:
    """Return the status and the objects of the response."""
    cluster = cluster or Cluster(added=[FILE, FOLDER])
    parts = dict.fromkeys(("owned_pins", "ipfs", "rpc", "directory"), cluster)
    backend = fake_backend(
        cluster.consensus, api_config(folder), content=cluster.content(), **parts
    )
    async with client_of(build_app(backend)) as client:
        answer = await client.post(
            f"/add?{query}", **request or {"files": {"file": ("a", b"hello")}}
        )
    return answer.status_code, list(map(json.loads, answer.text.splitlines())), cluster


async def test_upload_is_passed_on_and_its_root_is_pinned(tmp_path: Path) -> None:
    status, lines, cluster = await _add(tmp_path, f"{CTL_QUERY}&name=n&replication=1")

    [(body, content_type, _)] = cluster.uploads
    assert b"hello" in body
    assert content_type.startswith("multipart/form-data; boundary=")
    assert (200, [
        {"name": "tree/a", "cid": CID_V1, "size": 12, "allocations": [str(OTHER)]},
        {"name": "tree", "cid": CID_V0, "size": 64, "allocations": [str(OTHER)]},
    ]) == (status, lines)  # fmt: skip
    assert [(parse_cid(CID_V0), "n")] == [(p.cid, p.name) for p in cluster.consensus.pins.list()]


@pytest.mark.parametrize("count", [3, 200], ids=["small", "large"])
async def test_blocks_and_bytes_are_counted_for_the_metrics(tmp_path: Path, count: int) -> None:
    cluster = Cluster(added=[FILE, FOLDER], block_count=count)

    await _add(tmp_path, "local=true", cluster=cluster)

    assert (count, 64) == (cluster.activity.blocks, cluster.activity.block_bytes)


@pytest.mark.parametrize(
    ("query", "options"),
    [
        (CTL_QUERY, {}),
        ("", {}),
        ("cid-version=1", {"cid-version": "1", "raw-leaves": "true"}),
        ("cid-version=1&raw-leaves=false", {"cid-version": "1"}),
        ("raw-leaves=true", {"raw-leaves": "true"}),
        ("layout=trickle", {"trickle": "true"}),
        ("layout=balanced", {}),
        ("chunker=rabin-512-1024-2048", {"chunker": "rabin-512-1024-2048"}),
        ("cid-version=1&hash=blake2b-256", {"cid-version": "1", "raw-leaves": "true", "hash": "blake2b-256"}),
        ("progress=1&nocopy=t", {"progress": "true", "nocopy": "true"}),
    ],
)  # fmt: skip
async def test_ipfs_daemon_gets_the_options_that_give_the_cids_of_ipfs_cluster(
    tmp_path: Path, query: str, options: dict[str, str]
) -> None:
    _, _, cluster = await _add(tmp_path, query)

    assert {
        "chunker": "size-262144",
        "cid-version": "0",
        "hash": "sha2-256",
        "raw-leaves": "false",
        "trickle": "false",
        "wrap-with-directory": "false",
        "progress": "false",
        "nocopy": "false",
        "pin": "false",
        "fast-provide-wait": "false",
        "max-file-links": "174",
        "max-directory-links": "0",
        "max-hamt-fanout": "256",
        **options,
    } == dict(cluster.uploads[0][2])


async def test_only_the_folder_around_all_files_is_pinned(tmp_path: Path) -> None:
    cluster = Cluster(added=[{"Name": "a", "Hash": CID_V1}, {"Name": "", "Hash": CID_V0}])

    _, lines, cluster = await _add(tmp_path, "wrap-with-directory=true", cluster=cluster)

    assert ["a", ""] == [line["name"] for line in lines]
    assert [parse_cid(CID_V0)] == [pin.cid for pin in cluster.consensus.pins.list()]


async def test_each_of_several_files_is_pinned(tmp_path: Path) -> None:
    cluster = Cluster(added=[{"Name": "a", "Hash": CID_V1}, {"Name": "b", "Hash": CID_V0}])

    _, _, cluster = await _add(tmp_path, cluster=cluster)

    assert 2 == len(cluster.consensus.pins)


async def test_progress_is_passed_on(tmp_path: Path) -> None:
    cluster = Cluster(added=[{"Name": "a", "Bytes": 5}, {"Name": "a", "Hash": CID_V0}])

    _, lines, _ = await _add(tmp_path, "progress=true", cluster=cluster)

    assert {"name": "a", "cid": None, "bytes": 5} == lines[0]


async def test_upload_without_pin_is_only_added(tmp_path: Path) -> None:
    _, lines, cluster = await _add(tmp_path, "no-pin=true")

    assert (2, 0) == (len(lines), len(cluster.consensus.pins))


async def test_local_upload_is_allocated_to_this_peer(tmp_path: Path) -> None:
    _, lines, _ = await _add(tmp_path, "local=true&replication=1")

    assert [str(OWN)] == lines[-1]["allocations"]


async def test_response_without_streaming_is_one_list(tmp_path: Path) -> None:
    _, [lines], _ = await _add(tmp_path, "stream-channels=false")

    assert ["tree/a", "tree"] == [line["name"] for line in lines]


@pytest.mark.parametrize(
    ("query", "named"),
    [
        ("shard=true", "shard=true is not supported"),
        ("format=car&wrap-with-directory=true", "cannot be wrapped"),
        ("format=tar", "format parameter is invalid"),
        ("cid-version=x", "cid-version parameter is invalid"),
        ("layout=flat", "layout parameter is invalid"),
        ("raw-leaves=maybe", "parameter raw-leaves invalid"),
        ("replication=two", "replication: 'two'"),
    ],
)
async def test_unsupported_upload_is_refused(tmp_path: Path, query: str, named: str) -> None:
    status, [error], cluster = await _add(tmp_path, query)

    assert 400 == status
    assert named in error["message"]
    assert [] == cluster.uploads


async def test_upload_without_files_is_refused(tmp_path: Path) -> None:
    status, [error], _ = await _add(tmp_path, cluster=Cluster())

    assert (400, "the upload contains no file") == (status, error["message"])


async def test_upload_without_ipfs_daemon_is_refused_with_the_reason(tmp_path: Path) -> None:
    cluster = Cluster(error=IPFSUnavailable("this peer has no IPFS daemon"))

    status, [error], _ = await _add(tmp_path, cluster=cluster)

    assert (503, "this peer has no IPFS daemon") == (status, error["message"])


async def test_upload_ignores_mode_and_pin_update(tmp_path: Path) -> None:
    _, lines, cluster = await _add(tmp_path, f"mode=direct&pin-update={CID_V1}")

    [pin] = cluster.consensus.committed
    assert (PinMode.RECURSIVE, None, ()) == (pin.mode, pin.pin_update, pin.allocations)
    assert 2 * [[str(OWN), str(OTHER), str(THIRD)]] == [line["allocations"] for line in lines]


@pytest.mark.parametrize("is_streamed", [True, False])
async def test_lines_of_a_large_folder_keep_their_order(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, is_streamed: bool
) -> None:
    monkeypatch.setattr(held_lines, "MAX_MEMORY_BYTES", 300)
    added = [*(FILE | {"Name": f"tree/ä\n{number}]"} for number in range(21)), FOLDER]

    _, lines, _ = await _add(
        tmp_path, f"stream-channels={is_streamed}", cluster=Cluster(added=added)
    )

    names = [line["name"] for line in (lines if is_streamed else lines[0])]
    assert [item["Name"] for item in added] == names


# -- failures


@pytest.mark.parametrize(
    "mode", ["", "stream-channels=false", "progress=true", "progress=true&stream-channels=false"]
)
@pytest.mark.parametrize(
    ("shape", "names"),
    [("", ["a", "b"]), ("", ["b/a", "b"]), ("wrap-with-directory=true", ["a", ""])],
)
@pytest.mark.parametrize("fault", ["too few peers", "root is lost", "no report"])
async def test_failed_upload_sends_no_cid(
    tmp_path: Path, autojump_clock: object, mode: str, shape: str, names: list[str], fault: str
) -> None:
    progress = [{"Name": names[0], "Bytes": 5}] if "progress" in mode else []
    cluster = Cluster(added=[*progress, FILE | {"Name": names[0]}, FOLDER | {"Name": names[1]}])
    if fault == "root is lost":
        cluster.lost.add(parse_cid(CID_V0))
    cluster.holders[OTHER].is_queued = fault == "no report"
    factor = 9 if fault == "too few peers" else 1

    status, lines, _ = await _add(tmp_path, f"{mode}&{shape}&replication={factor}", cluster=cluster)

    assert [] == [cid for cid in (CID_V0, CID_V1) if cid in json.dumps(lines)]
    assert lines[-1]["code"] >= 500
    assert (200 if mode == "progress=true" else lines[-1]["code"]) == status
    assert ("unknown" if cluster.consensus.committed else "not-done") == lines[-1]["outcome"]


@pytest.mark.parametrize(
    ("content_type", "end", "expected"),
    [
        ("multipart/form-data; boundary=b", b"\r\n--b--", 200),
        ('multipart/form-data; boundary="b"', b"\r\n--b--\r\nan epilogue", 200),
        ("multipart/form-data; boundary=b", b"", 400),
        ("multipart/form-data; boundary=b", b"\r\n--b\r\n", 400),
        ("multipart/form-data; boundary=b", b"\r\n--b-", 400),
        ("multipart/form-data; boundary=ä", "\r\n--ä--".encode(), 400),
        ("multipart/form-data", b"\r\n--b--", 400),
        ("text/plain; boundary=b", b"\r\n--b--", 400),
    ],
)
async def test_only_a_whole_multipart_body_is_pinned(
    tmp_path: Path, content_type: str, end: bytes, expected: int
) -> None:
    async def byte_by_byte():
        for byte in b"--b\r\nContent-Disposition: form-data\r\n\r\nhello" + end:
            yield bytes([byte])

    headers = {"Content-Type": content_type.encode()}
    status, _, cluster = await _add(tmp_path, content=byte_by_byte(), headers=headers)

    assert (expected, expected == 200) == (status, bool(cluster.consensus.committed))


@pytest.mark.parametrize(
    ("module", "name", "value", "expected"),
    [
        (importer, "MAX_ROOTS", 0, 400),
        (held_lines, "MAX_HELD_BYTES", 1, 413),
        (tempfile, "TemporaryFile", lambda **_: tempfile.mkstemp(dir="/dev/null"), 507),
    ],
)
async def test_upload_with_too_many_files_pins_nothing(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    module: object,
    name: str,
    value: object,
    expected: int,
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(held_lines, "MAX_MEMORY_BYTES", 1)
        patch.setattr(module, name, value)
        status, _, cluster = await _add(tmp_path)

    assert (expected, []) == (status, cluster.consensus.committed)


async def test_upload_to_a_hanging_ipfs_daemon_is_refused(
    tmp_path: Path, autojump_clock: object
) -> None:
    async def add(*_: object):
        yield await trio.sleep_forever()

    cluster = Cluster()
    cluster.identity, cluster.add = trio.sleep_forever, add

    assert 503 == (await _add(tmp_path, cluster=cluster))[0]


async def test_ipfs_daemon_that_fails_the_upload_and_its_check_at_once_gives_one_error(
    tmp_path: Path, autojump_clock: object
) -> None:
    dies_at = trio.current_time() + 1

    async def die() -> None:
        with trio.CancelScope(shield=True):
            await trio.sleep_until(dies_at)
        raise IPFSUnavailable("it closed the connection")

    async def add(*_: object):
        yield await die()

    cluster = Cluster()
    cluster.identity, cluster.add = die, add

    assert 503 == (await _add(tmp_path, cluster=cluster))[0]


async def test_upload_with_too_many_folders_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(importer, "MAX_FOLDERS", 0)

    assert 400 == (await _add(tmp_path))[0]


async def test_unknown_chunker_is_a_bad_request(tmp_path: Path) -> None:
    cluster = Cluster(error=IPFSError("unrecognized chunker option: zz"))

    assert 400 == (await _add(tmp_path, "chunker=zz", cluster=cluster))[0]
