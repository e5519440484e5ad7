"""Clients read content from daemons that work, break off or lie."""

import ctypes
import errno
import io
import os
import random
import sys
import zipfile
from pathlib import Path
from types import SimpleNamespace

import anyio
import httpx
import pytest

from node import (
    AsyncClusterClient,
    ClusterClient,
    InvalidRequest,
    NotDone,
    NotFound,
    Unavailable,
    Unsupported,
    limits,
)
from node.api.content_request import TOO_MANY_READS
from tests.support.node.fake_daemon import Answer
from tests.unit.node.client.content_daemon import CID, ROUTE, serve_file, serve_tree

DATA = random.Random(0).randbytes(300_000)
# The file system of macOS refuses a name that is not UTF-8.
ODD_NAME = "odd \n" if sys.platform == "darwin" else "odd \n\udcff"
TREE = (
    ("empty", b""),
    ("in", None),
    ("in/none", None),
    ("in/" + "n" * 200, DATA),
    ("link", "../" + "t" * 200),
    (ODD_NAME, b"odd"),
)


def tree_of(root: Path) -> dict[str, bytes | str | None]:
    def content(path: Path) -> bytes | str | None:
        if path.is_symlink():
            return str(path.readlink())
        return None if path.is_dir() else path.read_bytes()

    return {str(path.relative_to(root)): content(path) for path in root.rglob("*")}


def test_read_goes_on_at_the_next_daemon_with_a_range(connect, daemon, other) -> None:
    serve_file(daemon, DATA, ends_at=1000)
    serve_file(other, DATA)

    assert DATA == connect(daemon.url, other.url).read(f"/ipfs/{CID}")
    assert ["bytes=1000-299999"] == [request.headers["range"] for request in other.requests]


def test_read_waits_for_a_daemon_without_a_free_place(connect, daemon, monkeypatch) -> None:
    monkeypatch.setattr(limits, "CLIENT_RETRY_S", 0.01)
    busy = Answer(b'{"message":"%b","outcome":"not-done"}' % TOO_MANY_READS.encode(), 503)
    serve_file(daemon, DATA)
    serve = daemon.answers[ROUTE]
    daemon.answers[ROUTE] = lambda request: busy if len(daemon.requests) < 3 else serve(request)
    assert DATA == connect(daemon.url).read(CID)

    daemon.answers[ROUTE] = busy
    with pytest.raises(Unavailable):
        connect(daemon.url).read(CID, timeout_s=0.05)


def test_read_waits_if_only_the_second_daemon_is_busy(connect, daemon, other, monkeypatch) -> None:
    monkeypatch.setattr(limits, "CLIENT_RETRY_S", 0.01)
    busy = Answer(b'{"message":"%b","outcome":"not-done"}' % TOO_MANY_READS.encode(), 503)
    daemon.answers[ROUTE] = Answer(b'{"message":"not ready","outcome":"not-done"}', 503)
    serve_file(other, DATA)
    serve = other.answers[ROUTE]
    other.answers[ROUTE] = lambda request: busy if len(other.requests) < 2 else serve(request)

    assert DATA == connect(daemon.url, other.url).read(CID)


@pytest.mark.slow
async def test_time_of_a_read_begins_after_its_wait_behind_others(
    autojump_clock, monkeypatch
) -> None:
    disk, results = anyio.Lock(), []

    async def answer(_transport, _request) -> httpx.Response:
        async with disk:
            await anyio.sleep(1)
        headers = {"X-Ipfs-Kind": "file", "Content-Length": "4"}
        return httpx.Response(200, headers=headers, stream=httpx.ByteStream(b"data"))

    async def read() -> None:
        results.append(await client.read(CID))

    monkeypatch.setattr(httpx.AsyncHTTPTransport, "handle_async_request", answer)
    async with (
        AsyncClusterClient("http://127.0.0.1:1") as client,
        anyio.create_task_group() as group,
    ):
        for _ in range(70):
            group.start_soon(read)
    assert [b"data"] * 70 == results


def test_entry_with_a_slash_in_its_name_is_not_taken_for_another(connect, daemon) -> None:
    serve_tree(daemon, ("a/b", b"slash"), ("", b"nameless"))
    client = connect(daemon.url)
    slash, nameless = client.ls(CID)
    for entry in (slash, nameless):
        with pytest.raises(InvalidRequest, match="no path leads"):
            client.ls(entry)


def test_short_file_is_an_error_and_keeps_the_old_target(connect, daemon, tmp_path) -> None:
    serve_file(daemon, DATA, ends_at=1000)
    (tmp_path / "old").write_bytes(b"old")

    with pytest.raises(Unavailable, match="broke off after 1000 bytes"):
        connect(daemon.url).download(CID, tmp_path / "old", force=True)
    assert {"old": b"old"} == tree_of(tmp_path)


def test_read_refuses_a_file_over_its_limit_and_a_folder(daemon, other) -> None:
    serve_file(daemon, DATA)
    serve_tree(other)
    with ClusterClient(daemon.url) as client, pytest.raises(NotDone, match="Raise max_bytes"):
        client.read(CID, max_bytes=len(DATA) - 1)
    with ClusterClient(other.url) as client, pytest.raises(InvalidRequest, match="is a folder"):
        client.read(CID)


@pytest.mark.parametrize("outcome", [b"", b',"outcome":"not-done"'], ids=["go", "0.3"])
def test_daemon_without_the_route_does_not_mean_not_pinned(daemon, other, outcome) -> None:
    daemon.answers[ROUTE] = Answer(b'{"code":404,"message":"not found"%b}' % outcome, 404)
    other.answers[ROUTE] = Answer(b'{"message":"not pinned","outcome":"not-done"}', 404)
    with ClusterClient(daemon.url) as client, pytest.raises(Unsupported):
        client.read(CID)
    with ClusterClient(daemon.url, other.url) as client, pytest.raises(NotFound):
        client.ls(CID)


@pytest.mark.slow
def test_open_file_seeks_and_serves_zipfile(connect, daemon) -> None:
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        archive.writestr("large", DATA * 4)
        archive.writestr("small", b"small")
    data, dice = packed.getvalue(), random.Random(1)
    serve_file(daemon, data)

    with connect(daemon.url).open_file(CID) as file:
        assert b"small" == zipfile.ZipFile(file).read("small")
        assert len(daemon.requests) <= 3
        for _ in range(20):
            start, size = file.seek(dice.randrange(len(data) + 99)), dice.randrange(100_000)
            assert data[start : start + size] == file.read(size)
        file.seek(-5, os.SEEK_END)
        assert data[-5:] == file.read()


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_open_file_refuses_to_block_its_loop_and_to_outlive_it(daemon, backend) -> None:
    serve_file(daemon, DATA)

    async def main() -> io.BufferedReader:
        async with AsyncClusterClient(daemon.url) as client:
            file = await client.open_file(CID)
            with pytest.raises(RuntimeError, match="worker thread"):
                file.read(1)
            return file

    file = anyio.run(main, backend=backend)
    with pytest.raises(Unavailable, match="has ended"):
        anyio.run(anyio.to_thread.run_sync, file.read)


@pytest.mark.parametrize("has_length", [True, False])
def test_download_restores_a_tree_across_two_daemons(
    connect, daemon, other, tmp_path, has_length
) -> None:
    serve_tree(daemon, *TREE, ends_at=100_000)
    serve_tree(other, *TREE, has_length=has_length)
    calls = []

    connect(daemon.url, other.url).download(
        CID, tmp_path / "out", progress=lambda *call: calls.append(call)
    )

    assert dict(TREE) == tree_of(tmp_path / "out")
    assert (["out"], 0, calls[0][1]) == (
        [path.name for path in tmp_path.iterdir()],
        calls[0][0],
        calls[-1][0],
    )


def test_download_of_unknown_length_reports_an_estimate_until_its_end(daemon, tmp_path) -> None:
    serve_tree(daemon, *TREE, has_length=False)
    calls = []

    with ClusterClient(daemon.url) as client:
        client.download(CID, tmp_path / "out", progress=lambda *call: calls.append(call))

    *running, (done, total) = calls
    assert ((0, 9), total) == (running[0], done)
    assert all(done < total for done, total in running)


def test_download_does_not_join_two_different_trees(daemon, other, tmp_path) -> None:
    serve_tree(daemon, ("a", DATA), ends_at=100_000)
    serve_tree(other, ("a", DATA[::-1]))
    with ClusterClient(daemon.url, other.url) as client, pytest.raises(Unavailable, match="other"):
        client.download(CID, tmp_path / "out")
    assert {} == tree_of(tmp_path)


@pytest.mark.parametrize(
    "entries",
    [
        [("../../escaped", b"x")],
        [("..", None)],
        [("link", "../.."), ("link/escaped", b"x")],
        [("link", "../../escaped"), ("link", b"x")],
        [("link", "../.."), ("link", None), ("link/escaped", b"x")],
        [("twice", b"1"), ("twice", b"2")],
        [("/".join("d" * depth), None) for depth in range(1, 258)],
    ],
)
def test_download_of_a_wrong_tree_leaves_nothing(daemon, tmp_path, entries) -> None:
    serve_tree(daemon, *entries)
    with ClusterClient(daemon.url) as client, pytest.raises(NotDone, match="Nothing was saved"):
        client.download(CID, tmp_path / "out")
    assert {} == tree_of(tmp_path)


def test_target_that_appears_during_a_download_is_kept(daemon, tmp_path) -> None:
    serve_file(daemon, DATA)
    target = tmp_path / "out"
    with ClusterClient(daemon.url) as client, pytest.raises(NotDone, match="exists"):
        client.download(CID, target, progress=lambda *_: target.write_bytes(b"mine"))
    assert {"out": b"mine"} == tree_of(tmp_path)


def test_force_fills_a_folder_and_follows_no_link_in_it(daemon, tmp_path) -> None:
    for folder in ("out/kept", "outside"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "out/kept/mine").write_bytes(b"mine")
    (tmp_path / "out/in").symlink_to("../outside")
    (tmp_path / "out/empty").symlink_to("../outside/file")
    with ClusterClient(daemon.url) as client:
        before = tree_of(tmp_path)
        serve_tree(daemon, *TREE, ("kept", b"a file"))
        with pytest.raises(NotDone, match="No folder is ever replaced"):
            client.download(CID, tmp_path / "out", force=True)
        assert before == tree_of(tmp_path)

        serve_tree(daemon, *TREE, ("kept", None), ("kept/new", b"new"))
        client.download(CID, tmp_path / "out", force=True)

    kept = {"kept": None, "kept/mine": b"mine", "kept/new": b"new"}
    assert dict(TREE) | kept == tree_of(tmp_path / "out")
    assert {} == tree_of(tmp_path / "outside")


def test_failed_sync_keeps_the_old_target(daemon, tmp_path, monkeypatch) -> None:
    def fail(_descriptor: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    serve_file(daemon, DATA)
    (tmp_path / "out").write_bytes(b"old")
    monkeypatch.setattr(os, "fsync", fail)
    with ClusterClient(daemon.url) as client, pytest.raises(NotDone, match="No space"):
        client.download(CID, tmp_path / "out", force=True)
    assert {"out": b"old"} == tree_of(tmp_path)


@pytest.mark.parametrize(
    ("files", "first_bytes", "has_syncfs", "expected"),
    [
        pytest.param(99, 1, True, ["fsync"] * 100, id="small tree"),
        pytest.param(100, 1, True, ["syncfs"], id="large tree"),
        pytest.param(100, 3_000_000, True, ["syncfs"], id="large tree in several writes"),
        pytest.param(100, 1, False, ["fsync"] * 101, id="large tree without syncfs"),
    ],
)
def test_tree_is_synced_by_entry_or_at_once_before_it_gets_its_name(
    daemon, tmp_path, monkeypatch, files, first_bytes, has_syncfs, expected
) -> None:
    syncs = []

    def note(call: str) -> None:
        if not (tmp_path / "out").exists():
            syncs.append(call)

    libc = SimpleNamespace(syncfs=(lambda _descriptor: note("syncfs")) if has_syncfs else None)
    tree = {"first": bytes(first_bytes)} | {str(number): b"data" for number in range(1, files)}
    serve_tree(daemon, *tree.items())
    monkeypatch.setattr(os, "fsync", lambda _descriptor: note("fsync"))
    monkeypatch.setattr(ctypes, "CDLL", lambda *_, **__: libc)
    with ClusterClient(daemon.url) as client:
        client.download(CID, tmp_path / "out")
    assert expected == syncs
    assert tree == tree_of(tmp_path / "out")


@pytest.mark.parametrize("force", [False, True])
@pytest.mark.parametrize("behind", ["old", "absent"])
def test_car_download_refuses_a_target_that_is_a_link(daemon, tmp_path, behind, force) -> None:
    serve_file(daemon, DATA)
    (tmp_path / "old").write_bytes(b"old")
    (tmp_path / "out").symlink_to(behind)
    before = tree_of(tmp_path)
    with ClusterClient(daemon.url) as client, pytest.raises(NotDone, match="a link"):
        client.download(CID, tmp_path / "out", force=force, car=True)
    assert before == tree_of(tmp_path)
