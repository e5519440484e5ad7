"""``GET /ipfs/...`` on a real socket, with blocks from memory."""

import random
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import cast
from unittest.mock import AsyncMock

import httpx
import pytest
import trio
import trio.testing

from node import AsyncClusterClient, ClusterError, NotDone, limits
from node.http import read_places
from node.http.application import build_application
from node.http.backend import Backend
from node.http.rest.content import ContentHandlers
from node.http.server.connection import ClientStream, Connection
from node.http.server.server import APIServer
from node.ipfs.car import CarReader
from node.ipld.dag_pb import hash_name
from node.unixfs import files, tar
from node.unixfs.errors import NoMemory
from pinstate.cid import cid_text
from tests.support.node.dags import MemoryBlocks
from tests.support.node.fakes import api_config

_CAR, _RAW = "application/vnd.ipld.car", "application/vnd.ipld.raw"
_PART_BYTES = 200_000
_DATA = random.Random(1).randbytes(4 * _PART_BYTES)


class _Site(MemoryBlocks):
    def __init__(self, folder: Path) -> None:
        super().__init__()
        self._config = api_config(folder, listen_multiaddrs=("/ip4/127.0.0.1/tcp/0",))
        self.parts = [self.put(_DATA[n:][:_PART_BYTES]) for n in range(0, len(_DATA), _PART_BYTES)]
        self.big = self.file([(cid, _PART_BYTES) for cid in self.parts])
        self.root = self.folder([(b"big", self.big), (b'.a\n"\xff', self.put(b"0123456789"))])

    @asynccontextmanager
    async def below(self, _root: bytes) -> AsyncIterator[MemoryBlocks]:
        yield self

    @asynccontextmanager
    async def client(self) -> AsyncIterator[httpx.AsyncClient]:
        handlers = ContentHandlers(cast("Backend", SimpleNamespace(held_blocks=self)))
        server = APIServer.bind(self._config)
        url = f"{server.urls[0]}/ipfs/{cid_text(self.root)}/"
        async with trio.open_nursery() as nursery, httpx.AsyncClient(base_url=url) as client:
            app = build_application(handlers.routes(), self._config)
            await nursery.start(server.run, app, trio.Event())
            yield client
            nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_ranges_and_conditions_follow_rfc_9110(tmp_path: Path) -> None:
    site, path, whole = _Site(tmp_path), ".a%0A%22%FF", b"0123456789"
    etag = f'"{cid_text(site.put(whole))}"'
    async with site.client() as client:
        for headers, status, body in (
            ({"range": "bytes=2-4"}, 206, b"234"),
            ({"range": "bytes=8-"}, 206, b"89"),
            ({"range": "bytes=-3"}, 206, b"789"),
            ({"range": "bytes=9-99", "if-range": etag}, 206, b"9"),
            ({"range": "bytes=9-", "if-range": '"old"'}, 200, whole),
            ({"range": "bytes=4-2"}, 200, whole),
            ({"range": "bytes=0-1,4-5"}, 200, whole),
            ({"if-none-match": f'"old", W/{etag}'}, 304, b""),
        ):
            answer = await client.get(path, headers=headers)
            assert (status, body) == (answer.status_code, answer.content)
        beyond = await client.get(path, headers={"range": "bytes=10-"})
        head = await client.head(path)
    assert (beyond.status_code, beyond.headers["content-range"]) == (416, "bytes */10")
    assert (head.headers["content-length"], head.headers["etag"]) == ("10", etag)
    assert head.headers["content-type"] == "application/octet-stream"
    assert head.headers["content-disposition"].startswith('attachment; filename="a___";')


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["folder", "trie"])
async def test_pages_of_a_folder_add_up_and_read_only_their_entries(tmp_path: Path, kind) -> None:
    site = _Site(tmp_path)
    files = {b"%d" % n: site.file([], b"%d" % n) for n in range(300)}
    site.root = getattr(site, kind)(files.items())
    async with site.client() as client:
        whole = (await client.get("")).json()
        answers = [await client.get(f"?offset={n}&limit=100") for n in (0, 100, 200, 300)]
        site.fetched.clear()
        rest = (await client.get("?offset=293")).json()
        read_count = len(set(site.fetched) & set(files.values()))
        refused = [await client.get(f"?{bad}") for bad in ("limit=", "offset=-1", "limit=1e3")]

    pages = [answer.json() for answer in answers]
    assert whole["entries"] == [entry for page in pages for entry in page["entries"]]
    assert [True, True, False, False] == [page["more"] for page in pages]
    assert (whole["entries"][293:], 7, False) == (rest["entries"], read_count, "more" in whole)
    assert 4 == len({answer.headers["etag"] for answer in answers})
    assert {400} == {answer.status_code for answer in refused}


@pytest.mark.slow
async def test_malformed_shard_fails_its_own_page_and_no_earlier_one(tmp_path: Path) -> None:
    site = _Site(tmp_path)
    good = {hash_name(name)[0]: (name, site.big) for name in (b"a", b"b")}
    site.root = site.shard(good | {max(set(range(256)) - set(good)): (b"", site.shard({}))})
    async with site.client() as client:
        answers = [await client.get(f"?offset={offset}&limit=1") for offset in (2, 0)]

    assert [422, 200] == [answer.status_code for answer in answers]


@pytest.mark.slow
async def test_query_and_accept_are_obeyed_or_refused(tmp_path: Path) -> None:
    car, plain = f"{_CAR}; version=1; order=dfs", "application/octet-stream"
    async with _Site(tmp_path).client() as client:
        for query, accept, expected in (
            ("", "text/html,application/json;q=0.9", plain),
            ("", _RAW.upper(), _RAW),
            ("", f"{_RAW};q=0.5, {_CAR}", car),
            ("", f"{_RAW};q=0, */*", plain),
            ("", f'{_CAR};order=foo, {_CAR}; dups="y";q=0.5', f"{car}; dups=y"),
            ("", f"{_CAR};version=2", 406),
            ("", f"{_CAR};version=2, */*", plain),
            ("", "application/vnd.ipld.dag-json", 406),
            ("format=raw&dag-scope=block", _CAR, _RAW),
            ("format=car&car-dups=n&car-order=unk", f"{_CAR};dups=y", f"{car}; dups=n"),
            ("format=ipns-record", "", 400),
            ("dag-scope=entity", "", 400),
            ("entity-bytes=0:9", _RAW, 400),
            ("car-version=2", _CAR, 400),
            ("dag-scope=", _CAR, 400),
            ("dag-scope=all&entity-bytes=0:9", _CAR, 400),
            *((f"entity-bytes={bad}", _CAR, 400) for bad in ("", "5", "*:5", "5:4", "-4:-5")),
        ):
            answer = await client.head(f"big?{query}", headers={"accept": accept})
            got = answer.headers["content-type"] if answer.is_success else answer.status_code
            assert expected == got, (query, accept)


@pytest.mark.slow
async def test_each_selection_has_its_blocks_and_its_etag(tmp_path: Path) -> None:
    site, etags = _Site(tmp_path), ['"other"']
    async with site.client() as client:
        for query, expected in (
            ("", [site.root, site.big, *site.parts]),
            ("export=true", [site.big, *site.parts]),
            ("dag-scope=block", [site.root, site.big]),
            ("entity-bytes=0:199999", [site.root, site.big, site.parts[0]]),
            ("entity-bytes=-200001:*", [site.root, site.big, *site.parts[2:]]),
        ):
            headers = {"accept": f"{_CAR};dups=n", "if-none-match": ",".join(etags)}
            answer, reader = await client.get(f"big?{query}", headers=headers), CarReader()
            assert (expected, site.big) == (
                [b.cid for b in reader.feed(answer.content)],
                reader.root,
            )
            assert f"{cid_text(site.root)},{cid_text(site.big)}" == answer.headers["x-ipfs-roots"]
            etags.append(answer.headers["etag"])
            same = client.base_url.join(answer.headers["content-location"])
            assert 304 == (await client.get(same, headers={"if-none-match": etags[-1]})).status_code


@pytest.mark.slow
async def test_raw_block_of_any_codec_has_ranges(tmp_path: Path) -> None:
    site = _Site(tmp_path)
    site.root = site.put(b"unknown", 0x90)
    async with site.client() as client:
        answer = await client.get("?format=raw", headers={"range": "bytes=2-"})
        assert (206, b"known") == (answer.status_code, answer.content)
        assert answer.headers["content-disposition"].endswith(f'"{cid_text(site.root)}.bin"')
        site.data.clear()
        absent = await client.get("?format=raw", headers={"cache-control": "only-if-cached"})
        assert 412 == absent.status_code


@pytest.mark.slow
async def test_advice_for_content_that_is_no_file_leads_to_its_dag(
    run, tmp_path, monkeypatch
) -> None:
    site = _Site(tmp_path)
    site.root = site.folder([(b"record", record := site.put(b"\xa0", 0x71))])
    monkeypatch.chdir(tmp_path)
    async with site.client() as client:
        get = "--host", str(client.base_url.join("/")), "get", f"{cid_text(site.root)}/record"
        assert "get --car" in (await trio.to_thread.run_sync(run, *get)).err
        assert 0 == (await trio.to_thread.run_sync(run, *get, "--car")).code
    assert [(record, b"\xa0")] == CarReader().feed((tmp_path / "record.car").read_bytes())


@pytest.mark.slow
async def test_client_repeats_a_read_that_got_no_memory(tmp_path: Path) -> None:
    site = _Site(tmp_path)

    async def fail_once() -> None:
        del site.memory.checkpoint
        raise NoMemory

    site.memory.checkpoint = fail_once
    async with (
        site.client() as client,
        AsyncClusterClient(str(client.base_url.join("/"))) as reader,
    ):
        assert _DATA == await reader.read(cid_text(site.big))


@pytest.mark.slow
async def test_every_answer_has_the_security_headers(tmp_path: Path) -> None:
    site = _Site(tmp_path)
    del site.data[site.parts[0]]
    statuses = {"": 200, "%2E%2E/a": 400, "?format=zip": 400, "..%2Fbig": 404, "big/a": 404}
    async with site.client() as client:
        for path, status in (statuses | {"big": 502}).items():
            answer = await client.get(path)
            assert status == answer.status_code
            assert answer.headers["x-content-type-options"] == "nosniff"
            assert answer.headers["content-security-policy"] == "sandbox"


@pytest.mark.slow
async def test_read_that_fails_after_its_last_byte_stays_incomplete(tmp_path: Path) -> None:
    site = _Site(tmp_path)
    site.root = site.file([(site.big, len(_DATA)), (site.put(b"more"), 0)])
    async with site.client() as client:
        with pytest.raises(httpx.RemoteProtocolError, match="without sending complete"):
            await client.get("")


@pytest.mark.slow
async def test_failed_read_resets_a_connection_of_http_1_0(tmp_path: Path) -> None:
    site = _Site(tmp_path)
    del site.data[site.parts[-1]]
    async with site.client() as client:
        url = client.base_url
        async with await trio.open_tcp_stream(url.host, url.port or 0) as stream:
            await stream.send_all(b"GET %b?format=car HTTP/1.0\r\n\r\n" % url.raw_path)
            with pytest.raises(trio.BrokenResourceError):
                _ = [piece async for piece in stream]


@pytest.mark.slow
async def test_client_that_resumes_an_endless_file_gets_the_refusal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(files, "_SAMPLE_BLOCKS", 100)
    site = _Site(tmp_path)
    site.root = site.doubled(bytes(2**14), 32)
    async with site.client() as client:
        async with AsyncClusterClient(str(client.base_url.join("/"))) as reader:
            with trio.fail_after(20), pytest.raises(NotDone, match="expands to more than"):
                await reader.read(cid_text(site.root), max_bytes=2**46)
        assert (await client.get("", headers={"range": "bytes=0-9"})).content == bytes(10)


@pytest.mark.slow
async def test_download_of_a_folder_takes_each_block_below_it_once(tmp_path: Path) -> None:
    site = _Site(tmp_path)
    async with (
        site.client() as client,
        AsyncClusterClient(str(client.base_url.join("/"))) as reader,
    ):
        await reader.download(cid_text(site.root), tmp_path / "out")
    assert sorted([site.root, *site.data]) == sorted(site.fetched)


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["", "lost block", "unsafe name", "too large"])
async def test_tree_without_a_length_is_saved_only_if_it_is_whole(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    monkeypatch.setattr(tar, "_SCOUTED_BYTES", 1)
    site, target = _Site(tmp_path), tmp_path / "out"
    last = site.folder([(b".." if fault == "unsafe name" else b"end", end := site.put(b"end"))])
    site.stated[site.big] = 2**60 * (fault == "too large")
    site.root = site.folder([(b"big", site.big), (b"last", last)])
    if fault == "lost block":
        del site.data[end]
    async with site.client() as client:
        assert "content-length" not in (await client.head("?format=tar")).headers
        if fault in {"lost block", "unsafe name"}:
            with pytest.raises(httpx.RemoteProtocolError, match="incomplete chunked read"):
                await client.get("?format=tar")
        async with AsyncClusterClient(str(client.base_url.join("/"))) as reader:
            with pytest.raises(ClusterError) if fault else nullcontext():
                await reader.download(cid_text(site.root), target, timeout_s=0.2 if fault else None)
    assert (not fault) == target.exists()
    assert fault or (_DATA, b"end") == tuple((target / n).read_bytes() for n in ("big", "last/end"))


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("curl"), reason="needs curl")
async def test_curl_resumes_a_broken_download(tmp_path: Path) -> None:
    site, target = _Site(tmp_path), tmp_path / "big"
    lost = site.data.pop(site.parts[-1])
    async with site.client() as client:
        command = ["curl", "-sf", "--noproxy", "*", "-C-", f"-o{target}", f"{client.base_url}big"]
        assert (await trio.run_process(command, check=False)).returncode == 18  # a partial file
        assert 0 < target.stat().st_size < len(_DATA)
        site.put(lost)
        site.fetched.clear()
        await trio.run_process(command)
    assert target.read_bytes() == _DATA
    assert site.parts[0] not in site.fetched


@pytest.mark.slow
@pytest.mark.parametrize("block_bytes", [10_000, 4_000_000])
@pytest.mark.parametrize("buffer_bytes", [1, 1_000_000])
@pytest.mark.parametrize("bytes_per_s", [16 * 1024, 4 * 1024])
async def test_slow_reader_is_never_cut_off(
    tmp_path, autojump_clock, block_bytes, buffer_bytes, bytes_per_s
) -> None:
    """The buffers on the way make room only when they are empty, and other reads go on."""
    site, sent, buffered = _Site(tmp_path), [], []
    root = site.file([(site.put(bytes(block_bytes)), block_bytes)] * (8_000_000 // block_bytes))
    handlers, path = ContentHandlers(SimpleNamespace(held_blocks=site)), f"/ipfs/{cid_text(root)}"
    scope = {"type": "http", "method": "GET", "path": path, "raw_path": path.encode()}
    scope |= {
        "query_string": b"",
        "headers": [],
        "state": {"read_places": (places := read_places.ReadPlaces(4))},
    }

    async def send(message) -> None:
        buffered.append(len(message.get("body", b"")))
        sent.append(buffered[-1])
        if sum(buffered) >= buffer_bytes:
            with trio.fail_after(limits.STALLED_CLIENT_S * 16 * 1024 / bytes_per_s):
                await trio.sleep(sum(buffered) / bytes_per_s)
            buffered.clear()

    async def wait() -> None:
        while True:
            await handlers(scope, None, AsyncMock())
            await trio.sleep(200)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(places.run)
        nursery.start_soon(wait)
        await handlers(scope, None, send)
        nursery.cancel_scope.cancel()
    assert 8_000_000 == sum(sent)


@pytest.mark.slow
async def test_path_with_too_many_cids_has_no_header_of_roots(tmp_path: Path) -> None:
    site = _Site(tmp_path)
    for _ in range(150):
        site.root = site.folder([(b"a", site.root)])
    async with site.client() as client:
        for depth, has_header in (100, True), (150, False):
            answer = await client.get("a/" * depth + "?format=raw")
            assert (200, has_header) == (answer.status_code, "x-ipfs-roots" in answer.headers)


@pytest.mark.parametrize(
    ("first_bytes", "pause_s", "is_served"), [(6e6, 290, True), (6e6, 310, False), (1, 121, False)]
)
async def test_client_may_pause_while_it_empties_a_large_receive_buffer(
    tmp_path, autojump_clock, first_bytes, pause_s, is_served
) -> None:
    site, config, received_bytes = _Site(tmp_path), api_config(tmp_path), 0
    path = f"/ipfs/{cid_text(site.doubled(bytes(2**20), 3))}"
    app = build_application(ContentHandlers(SimpleNamespace(held_blocks=site)).routes(), config)
    client, server = trio.testing.lockstep_stream_pair()
    async with trio.open_nursery() as nursery, client:
        nursery.start_soon(Connection(ClientStream(server, {}), app, config, "http").run)
        await client.send_all(f"GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n".encode())
        async for piece in client:
            if received_bytes < first_bytes <= received_bytes + len(piece):
                await trio.sleep(pause_s)
            received_bytes += len(piece)
    assert received_bytes > first_bytes
    assert is_served == (received_bytes > 2**23)


@pytest.mark.slow
@pytest.mark.parametrize("version", [b"1.0", b"1.1"])
async def test_connection_of_a_displaced_read_is_reset(tmp_path, monkeypatch, version) -> None:
    monkeypatch.setattr(read_places, "MAX_KEPT_BYTES", 0)
    site = _Site(tmp_path)
    site.root = site.doubled(bytes(2**18), 10)
    async with (
        site.client() as client,
        await trio.open_tcp_stream(client.base_url.host, client.base_url.port or 0) as stream,
    ):
        target = client.base_url.raw_path + b"?format=car&car-dups=y"
        await stream.send_all(b"GET %b HTTP/%b\r\nHost: localhost\r\n\r\n" % (target, version))
        await stream.receive_some()
        monkeypatch.setattr(read_places, "MAX_READS", 0)  # Even this one read is now too much.
        assert (await client.head("", timeout=30)).is_success
        with pytest.raises(trio.BrokenResourceError):
            _ = [len(piece) async for piece in stream]
