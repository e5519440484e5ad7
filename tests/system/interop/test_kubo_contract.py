"""What the tests assume about Kubo. Each test runs with the model and with real daemons."""

import math
import re
from base64 import b32encode
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import closing, contextmanager, suppress
from hashlib import sha256
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import patch

import pytest
import trio

from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.car import Block
from node.ipfs.commands import http_client
from node.ipfs.daemon import HeldPin, IPFSDaemon
from pinstate.cid import cid_text, parse_cid, raw_sha256_cid
from pinstate.pin import PinMode
from tests.support.kubo.blocks import (
    ADD_OPTIONS,
    CHUNK_BYTES,
    MULTIPART,
    as_node,
    as_raw,
    chain,
    long_cid,
    multipart,
    split,
)
from tests.support.kubo.blockstore import DAMAGES, DISK_BYTES
from tests.support.kubo.client import CONFIG, KuboClient
from tests.support.kubo.model import KuboModel
from tests.support.kubo.scripted import canned
from tests.support.node.cars import car
from tests.support.processes.go_build import build_ipfs
from tests.support.processes.kubo import Kubo
from tests.support.processes.namespaces import missing_for_namespaces


class API:
    def __init__(self, kubo: Kubo | KuboModel) -> None:
        self._kubo = kubo
        self.client = (
            http_client(kubo.api_multiaddr) if isinstance(kubo, Kubo) else KuboClient(kubo)
        )
        self.daemon = IPFSDaemon(self.client, CONFIG)

    def damage(self, cid: bytes, kind: str) -> None:
        """Change the file of a block. With the kind "unreadable", the file cannot be opened."""
        kubo = self._kubo
        if isinstance(kubo, KuboModel):
            kubo.unreadable.add(cid) if kind == "unreadable" else kubo.damage(cid, kind)
            return
        file = next(kubo.folder.rglob(b32encode(cid[2:]).decode().rstrip("=") + ".data"))
        block = file.read_bytes()
        file.unlink()
        if kind == "unreadable":
            file.symlink_to(file.name)
        elif kind == "bad sector":
            file.symlink_to("/proc/self/mem")  # A read at its start fails with EIO.
        elif (left := DAMAGES[kind](block)) is not None:
            file.write_bytes(left)

    @contextmanager
    def limited_to(self, limit_bytes: int) -> Iterator[None]:
        """Set ``StorageMax`` of the running daemon for the duration of the block."""
        kubo = self._kubo
        if isinstance(kubo, KuboModel):
            with patch.object(kubo, "limit_bytes", limit_bytes):
                yield
            return
        kubo.run("config", "Datastore.StorageMax", f"{limit_bytes}B")
        try:
            yield
        finally:
            kubo.run("config", "Datastore.StorageMax", "10GB")

    def restart(self) -> None:
        if isinstance(self._kubo, KuboModel):
            self._kubo.restart()
        else:
            self._kubo.stop()
            self._kubo.start()

    async def clear(self) -> None:
        """Remove all pins and blocks, so that the damage of one test does not reach the next."""
        for kind in ("recursive", "direct"):
            for pin in await self.ask("pin/ls", type=kind, stream="true"):
                await self.ask("pin/rm", pin["Cid"])
        await self.ask("repo/gc")

    async def export(self, cid: bytes, *, is_local: bool = False) -> bytes:
        query = {"arg": cid_text(cid), "local-only" if is_local else "offline": "true"}
        return await self.client.read("dag/export", query, timeout_s=30)

    async def verify_repository(self, **query: str) -> list[str]:
        """Return the messages of ``repo/verify``. An error comes last."""
        texts = []
        try:
            async with self.client.post("repo/verify", query, timeout_s=30) as answers:
                async for answer in answers:
                    texts += filter(None, [answer["Msg"]])
        except IPFSError as error:
            texts.append(f"error: {error}")
        return texts

    async def ask(self, command: str, *cids: str, **query: str) -> list[dict[str, Any]]:
        async with self.client.post(command, {"arg": cids, **query}, timeout_s=30) as answers:
            return [answer async for answer in answers]

    async def add(self, data: bytes) -> str:
        async def body() -> AsyncIterator[bytes]:
            yield multipart(data)

        added = self.daemon.add(body(), MULTIPART, ADD_OPTIONS | {"pin": "false"})
        [answer] = [answer async for answer in added]
        return answer["Hash"]

    async def pins_of(self, cid: str) -> list[tuple[str, str]]:
        return [
            (pin["Type"], pin.get("Name", ""))
            for kind in ("recursive", "direct")
            for pin in await self.ask("pin/ls", type=kind, stream="true", names="true")
            if pin["Cid"] == cid
        ]

    async def tells_bytes(self) -> bool:
        """Tell whether the progress of a pin has ``Bytes``, as it has since Kubo 0.40."""
        return await self._minor_version() >= 40

    async def has_local_export(self) -> bool:
        """Tell whether ``dag/export`` knows ``local-only``. Kubo before 0.42 ignores the option."""
        return await self._minor_version() >= 42

    async def survives_export_panic(self) -> bool:
        """Tell whether a panic in ``dag/export`` ends only the command, as it does since Kubo 0.43."""
        return await self._minor_version() >= 43

    async def _minor_version(self) -> int:
        [identity] = await self.ask("id")
        return int(identity["AgentVersion"].split(".")[1])

    async def is_complete(self, cid: str) -> bool:
        refs = await self.ask("refs", cid, recursive="true", offline="true")
        return not any(ref["Err"] for ref in refs)


@pytest.fixture(scope="module")
def real_daemons(
    go_binaries: Callable[[str], Path],
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[list[Kubo]]:
    with _connected(
        *(Kubo(build_ipfs(), tmp_path_factory.mktemp("ipfs")) for _ in range(2))
    ) as daemons:
        yield daemons


@contextmanager
def _connected(*daemons: Kubo) -> Iterator[list[Kubo]]:
    try:
        for daemon in daemons:
            daemon.start()
        daemons[0].connect(daemons[1])
        yield list(daemons)
    finally:
        for daemon in daemons:
            daemon.stop()


@pytest.fixture(params=["model", pytest.param("real", marks=pytest.mark.go)])
def daemons(request: pytest.FixtureRequest) -> list[Any]:
    """Two connected daemons."""
    if request.param == "real":
        return request.getfixturevalue("real_daemons")
    return _connected_models()


def _connected_models() -> list[KuboModel]:
    near, far = KuboModel(1, lambda: 0), KuboModel(2, lambda: 0)
    near.progress_s = far.progress_s = 0
    near.peers, far.peers = [far], [near]
    return [near, far]


@pytest.fixture(
    params=["model", pytest.param("real", marks=[pytest.mark.go, pytest.mark.root])],
)
def small_and_large(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[list[Any]]:
    """Two connected daemons. The first has space for the blocks of a few files."""
    if request.param == "model":
        small, large = _connected_models()
        small.max_bytes, small.limit_bytes = 2000, DISK_BYTES
        yield [small, large]
        return
    if missing := missing_for_namespaces():
        pytest.skip(missing)
    request.getfixturevalue("go_binaries")
    # Only the daemon sees the small file system, so it ends with the daemon.
    script = (
        'cd "$IPFS_PATH" && mv blocks first && mkdir blocks && mount -t tmpfs -o size=256k small '
        'blocks && cp -a first/. blocks && exec "$@"'
    )
    launcher = ["unshare", "--mount", "sh", "-c", script, "sh"]
    small = Kubo(build_ipfs(), tmp_path / "small", launcher=launcher)
    with _connected(small, Kubo(build_ipfs(), tmp_path / "large")) as daemons:
        yield daemons


@pytest.fixture
async def pair(daemons: list[Any]) -> AsyncIterator[tuple[API, API]]:
    near, far = map(API, daemons)
    with closing(near.client), closing(far.client):
        yield near, far


@pytest.fixture
def kubo(pair: tuple[API, API]) -> API:
    return pair[0]


@pytest.fixture
def data(request: pytest.FixtureRequest) -> bytes:
    """A file that shares no block with those of other tests."""
    return sha256(request.node.name.encode()).hexdigest().encode()


async def test_added_file_has_the_expected_blocks_and_no_pin(kubo: API, data: bytes) -> None:
    cid = await kubo.add(data)

    links = [ref["Ref"] for ref in await kubo.ask("refs", cid)]
    assert list(split(data)[1]) == [parse_cid(text) for text in (*links, cid)]
    assert split(data)[1] == dict([block async for block in kubo.daemon.blocks(parse_cid(cid))])
    assert [] == await kubo.pins_of(cid)


@pytest.mark.parametrize("size_bytes", [CHUNK_BYTES, CHUNK_BYTES + 1])
async def test_add_tells_the_name_and_makes_no_node_for_one_chunk(
    kubo: API, data: bytes, size_bytes: int
) -> None:
    body = multipart(data[:size_bytes]).replace(b'filename="file"', b'filename="a"')
    root, blocks = split(data[:size_bytes])

    [added] = [
        a async for a in kubo.daemon.add(canned(body), MULTIPART, ADD_OPTIONS | {"pin": "false"})
    ]

    size = str(sum(map(len, blocks.values())))
    assert ("a", cid_text(root), size) == (added["Name"], added["Hash"], added["Size"])


async def test_path_of_a_root_stands_for_its_cid(kubo: API, data: bytes) -> None:
    cid = await kubo.add(data)

    assert [{"Pins": [cid]}] == await kubo.ask("pin/add", f"/ipfs/{cid}")


async def test_one_walk_of_two_dags_finds_a_gap_in_either(kubo: API, data: bytes) -> None:
    contents = data, sha256(data).hexdigest().encode()
    roots = [parse_cid(await kubo.add(content)) for content in contents]
    links = sum(len(split(content)[1]) - 1 for content in contents)
    assert await kubo.daemon.are_small_and_whole(roots, links)
    assert not await kubo.daemon.are_small_and_whole(roots, links - 1)

    await kubo.daemon.remove_block(next(iter(split(data)[1])))

    for order in (roots, roots[::-1]):
        with pytest.raises(IPFSError):
            await kubo.daemon.are_small_and_whole(order, links)


async def test_car_is_checked_and_stored_without_a_pin_or_a_fetch(
    pair: tuple[API, API], data: bytes
) -> None:
    async def import_car(*blocks: Block) -> int:
        async def pieces() -> AsyncIterator[bytes]:
            yield car(root, *blocks)

        return await near.daemon.import_car(pieces())

    near, far = pair
    root, blocks = split(data)
    first, *others = map(Block._make, blocks.items())
    await far.add(data)

    assert len(others) == await import_car(*others)
    with pytest.raises(IPFSError, match=r"^import failed.*mismatch in content integrity"):
        await import_car(first._replace(data=b"other data"))

    assert not await near.is_complete(cid_text(root))
    assert await near.daemon.has_blocks([block.cid for block in others])
    assert not await near.daemon.has_blocks(list(blocks))
    assert [] == await near.pins_of(cid_text(root))


async def test_garbage_collection_keeps_only_pinned_and_shared_blocks(
    kubo: API, data: bytes
) -> None:
    await kubo.ask("repo/gc")
    kept, dropped = await kubo.add(data), await kubo.add(data + b"more")
    await kubo.ask("pin/add", kept)

    removed = await kubo.ask("repo/gc")

    assert {"Key": {"/": cid_text(raw_sha256_cid(b"more"))}} in removed
    assert await kubo.is_complete(kept)
    assert not await kubo.is_complete(dropped)


async def test_direct_pin_keeps_only_the_root(kubo: API, data: bytes) -> None:
    cid = await kubo.add(data)
    await kubo.ask("pin/add", cid, recursive="false")
    await kubo.ask("repo/gc")

    assert not await kubo.is_complete(cid)
    assert [{"Pins": [cid]}] == await kubo.ask("pin/add", cid, recursive="false", offline="true")


async def test_recursive_pin_replaces_a_direct_one_but_not_the_reverse(
    kubo: API, data: bytes
) -> None:
    cid = await kubo.add(data)
    await kubo.ask("pin/add", cid, recursive="false", name="first")
    assert [("direct", "first")] == await kubo.pins_of(cid)

    await kubo.ask("pin/add", cid, name="second")
    with pytest.raises(IPFSError, match="already pinned recursively"):
        await kubo.ask("pin/add", cid, recursive="false")
    assert [("recursive", "second")] == await kubo.pins_of(cid)


async def test_second_pin_overwrites_the_name(kubo: API, data: bytes) -> None:
    cid = await kubo.add(data)
    await kubo.ask("pin/add", cid, name="first")
    await kubo.ask("pin/add", cid)

    assert [("recursive", "")] == await kubo.pins_of(cid)


async def test_cancelled_second_pin_removes_the_first(kubo: API, data: bytes) -> None:
    cid = await kubo.add(data)
    await kubo.ask("pin/add", cid)
    # So the second pin cannot end before it is cancelled.
    kubo.damage(raw_sha256_cid(data[:CHUNK_BYTES]), "missing")

    async with kubo.client.post(
        "pin/add", {"arg": cid, "progress": "true"}, timeout_s=30
    ) as answers:
        while not (await anext(answers)).get("Progress"):
            pass

    assert [] == await kubo.pins_of(cid)


async def test_name_of_one_pin_is_listed_only_on_request(kubo: API, data: bytes) -> None:
    cid = await kubo.add(data)
    await kubo.ask("pin/add", cid, name="a name")

    for names, name in (("true", "a name"), ("false", "")):
        listed = await kubo.ask("pin/ls", cid, type="recursive", names=names)
        assert [{"Keys": {cid: {"Type": "recursive", "Name": name}}}] == listed
    with pytest.raises(IPFSError, match="is not pinned"):
        await kubo.ask("pin/ls", cid, type="direct")


@pytest.mark.parametrize("recursive", ["true", "false"])
async def test_unpin_removes_a_pin_once_and_leaves_its_blocks(
    kubo: API, data: bytes, recursive: str
) -> None:
    cid = await kubo.add(data)
    await kubo.ask("pin/add", cid, recursive=recursive)

    assert [{"Pins": [cid]}] == await kubo.ask("pin/rm", cid)
    with pytest.raises(IPFSError, match="not pinned"):
        await kubo.ask("pin/rm", cid)
    assert await kubo.is_complete(cid)


async def test_pin_fetches_from_a_peer_unless_it_is_offline(
    pair: tuple[API, API], data: bytes
) -> None:
    near, far = pair
    cid = await far.add(data)

    with pytest.raises(IPFSError, match="not found locally"):
        await near.ask("pin/add", cid, offline="true")
    await near.ask("pin/add", cid)
    assert await near.is_complete(cid)


async def test_offline_pin_waits_for_blocks_below_the_root(kubo: API, data: bytes) -> None:
    root, blocks = split(data)
    await kubo.daemon.put_blocks([(root, blocks.pop(root))])

    query = {"arg": cid_text(root), "offline": "true", "progress": "true"}
    async with kubo.client.post("pin/add", query, timeout_s=30) as answers:
        assert "Pins" not in await anext(answers)
        assert [] == await kubo.pins_of(cid_text(root))
        for cid, block in blocks.items():
            await kubo.daemon.put_blocks([(cid, block)])
        assert {"Pins": [cid_text(root)]} == [answer async for answer in answers][-1]


async def test_client_ends_an_offline_pin_that_waits_for_blocks(kubo: API, data: bytes) -> None:
    root, blocks = split(data)
    await kubo.daemon.put_blocks([(root, blocks[root])])

    with pytest.raises(IPFSError, match=r"not found locally|failed to fetch all nodes"):
        await kubo.daemon.pin(root, max_depth=-1, is_offline=True)


async def test_batch_ends_at_a_missing_root_and_keeps_earlier_pins(kubo: API, data: bytes) -> None:
    first, second, last = [parse_cid(await kubo.add(data + bytes([n]))) for n in range(3)]

    with pytest.raises(IPFSError, match="not found locally"):
        await kubo.daemon.pin_present([first, raw_sha256_cid(data + b"?"), second], name="x")

    assert [("recursive", "x")] == await kubo.pins_of(cid_text(first))
    assert [] == await kubo.pins_of(cid_text(second))
    assert [second, last] == await kubo.daemon.pin_present([second, last], name="x")


async def test_batch_of_unpins_ends_at_a_cid_that_is_not_pinned(kubo: API, data: bytes) -> None:
    first, free, direct, last = [await kubo.add(data + bytes([n])) for n in range(4)]
    await kubo.ask("pin/add", first, last, name="x")
    await kubo.ask("pin/add", direct, recursive="false", name="y")
    cids = [parse_cid(text) for text in (first, free, direct, last)]
    x, y = HeldPin(PinMode.RECURSIVE, "x"), HeldPin(PinMode.DIRECT, "y")
    assert {cids[0]: x, cids[3]: x} == await kubo.daemon.held_among([cids[0], cids[3]])

    with pytest.raises(IPFSError, match="not pinned"):
        await kubo.daemon.unpin(*cids)

    assert {cids[2]: y, cids[3]: x} == await kubo.daemon.held_among(cids)
    await kubo.daemon.unpin(*cids[2:])
    assert {} == await kubo.daemon.held_among(cids)


@pytest.mark.parametrize("obstacle", ["missing", "large"])
async def test_small_dags_are_fetched_in_order_and_without_a_pin(
    pair: tuple[API, API], data: bytes, obstacle: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    near, far = pair
    texts = [await far.add(data[16 * n : 16 * n + 16]) for n in range(3)]
    other = await far.add(data) if obstacle == "large" else cid_text(raw_sha256_cid(data))
    roots, whole = [parse_cid(text) for text in (*texts[:2], other, texts[2])], []
    monkeypatch.setattr("node.ipfs.daemon._SMALL_DAG_BLOCKS", 4)
    with monkeypatch.context() as patient:
        patient.setattr("node.ipfs.daemon._FETCH_PAUSE_S", 20)
        await near.daemon.fetch_small(roots[:2], whole.append)
        assert roots[:2] == whole
        assert all([await near.is_complete(text) for text in texts[:2]])
        if obstacle == "large":
            await near.daemon.fetch_small(roots, whole.append)
            assert roots[:2] * 2 == whole
    whole.clear()

    await near.daemon.fetch_small(roots, whole.append)

    assert set(whole) <= set(roots[:2])
    assert {} == await near.daemon.pinned_among(roots)


@pytest.mark.parametrize("pin_count", [0, math.inf], ids=["whole list", "questions"])
async def test_pins_among_many_cids_are_found(kubo: API, data: bytes, pin_count: float) -> None:
    free, direct, recursive = [await kubo.add(data + bytes([n])) for n in range(3)]
    await kubo.ask("pin/add", direct, recursive="false")
    await kubo.ask("pin/add", recursive)
    kubo.daemon._pin_counts = dict.fromkeys(PinMode, pin_count)

    held = await kubo.daemon.pinned_among([parse_cid(cid) for cid in (free, direct, recursive)])

    assert {parse_cid(direct): PinMode.DIRECT, parse_cid(recursive): PinMode.RECURSIVE} == held


async def test_update_copies_the_name_of_the_old_pin(kubo: API, data: bytes) -> None:
    old, new = await kubo.add(data), await kubo.add(data + b"new")
    with pytest.raises(IPFSError, match="'from' cid was not recursively pinned"):
        await kubo.ask("pin/update", old, new, unpin="false")
    await kubo.ask("pin/add", old, name="old")

    await kubo.ask("pin/update", old, new, unpin="false")

    assert [("recursive", "old")] == await kubo.pins_of(new) == await kubo.pins_of(old)
    with pytest.raises(IPFSError, match="'to' cid was already recursively pinned"):
        await kubo.ask("pin/update", old, new, unpin="false")


async def test_daemon_reports_its_peers_and_its_size(pair: tuple[API, API], data: bytes) -> None:
    near, far = pair
    before = await near.daemon.repo_stat()
    await near.add(data)

    assert before.size_bytes < (await near.daemon.repo_stat()).size_bytes < before.max_bytes
    assert [(await far.daemon.identity()).id] == list(map(str, await near.daemon.swarm_peers()))


async def test_limit_refuses_neither_a_write_nor_a_pin(pair: tuple[API, API], data: bytes) -> None:
    near, far = pair
    wanted = await far.add(data[::-1])

    with near.limited_to(10):
        await near.add(data)
        await near.ask("pin/add", wanted)
        repo = await near.daemon.repo_stat()

    assert repo.size_bytes > repo.max_bytes == 10


async def test_last_progress_of_a_pin_counts_each_block_once(kubo: API, data: bytes) -> None:
    content = data + data[:CHUNK_BYTES]
    cid, blocks = await kubo.add(content), split(content)[1]

    direct = await kubo.ask("pin/add", cid, progress="true", recursive="false")
    *_, last, _ = await kubo.ask("pin/add", cid, progress="true")

    assert not any(answer.get("Bytes") for answer in direct)
    assert sum(map(len, blocks.values())) * await kubo.tells_bytes() == last.get("Bytes", 0)


async def test_pin_counts_an_emptied_block_with_no_bytes(kubo: API, data: bytes) -> None:
    cid, blocks = await kubo.add(data), split(data)[1]
    kubo.damage(next(iter(blocks)), "empty")

    *_, last, _ = await kubo.ask("pin/add", cid, progress="true")

    size_bytes = sum(map(len, blocks.values())) - CHUNK_BYTES
    assert size_bytes * await kubo.tells_bytes() == last.get("Bytes", 0)
    await kubo.clear()


async def test_probe_takes_space_until_a_collection(kubo: API) -> None:
    before = await kubo.daemon.repo_stat()
    with patch("node.ipfs.disk.PROBE_BYTES", 100_000):
        cids = await kubo.daemon.probe_disk()

    assert (await kubo.daemon.repo_stat()).size_bytes >= before.size_bytes + 100_000
    assert not await kubo.daemon.absent_among(cids)
    await kubo.ask("repo/gc")
    assert set(cids) == set(await kubo.daemon.absent_among(cids))


async def test_full_disk_refuses_new_blocks_and_keeps_its_pins(
    small_and_large: list[Any], data: bytes
) -> None:
    small, large = map(API, small_and_large)

    async def fill() -> None:
        for number in range(100):
            await small.add(sha256(b"%d" % number).hexdigest().encode())

    with closing(small.client), closing(large.client):
        kept, wanted = await small.add(data), await large.add(data[::-1])
        await small.ask("pin/add", kept)

        with pytest.raises(IPFSError, match="no space left on device"):
            await fill()
        with pytest.raises(IPFSError, match="no space left on device"):
            await small.daemon.pin(parse_cid(wanted), max_depth=-1)
        assert [] == await small.pins_of(wanted)
        with pytest.raises(IPFSError, match="no space left on device"):
            await small.daemon.probe_disk()
        repo = await small.daemon.repo_stat()
        assert repo.max_bytes - repo.size_bytes > DISK_BYTES / 2

        await small.ask("repo/gc")
        await small.daemon.pin(parse_cid(wanted), max_depth=-1)
        assert await small.is_complete(wanted)
        assert await small.is_complete(kept)


# -- damaged blocks


class File(NamedTuple):
    root: bytes
    leaf: bytes
    blocks: dict[bytes, bytes]

    @property
    def text(self) -> str:
        return cid_text(self.root)


@pytest.fixture
async def file(kubo: API, data: bytes) -> AsyncIterator[File]:
    """The only pin of ``kubo``."""
    await kubo.clear()
    await kubo.ask("pin/add", await kubo.add(data))
    root, blocks = split(data)
    yield File(root, list(blocks)[1], blocks)
    await kubo.clear()


async def test_export_is_a_car_that_begins_with_the_root(kubo: API, file: File) -> None:
    *leaves, root = map(Block._make, file.blocks.items())

    assert car(file.root, root, *leaves) == await kubo.export(file.root)


@pytest.mark.parametrize(
    ("kind", "reason"),
    [
        (
            "missing",
            r"block was not found locally \(offline\): ipld: could not find {0}( \(curr|$)",
        ),
        ("empty", r"hash mismatch!  bafkrei\w+ \(actual\) != {0} \(expected\)$"),
        ("altered", r"hash mismatch!  bafkrei\w+ \(actual\) != {0} \(expected\)$"),
        ("unreadable", r"open /\S+\.data: too many"),
    ],
)
async def test_export_names_a_bad_leaf(kubo: API, file: File, kind: str, reason: str) -> None:
    kubo.damage(file.leaf, kind)

    start = 'walk failed: error traversing node at "Links/1/Hash": could not load link "{0}": '
    with pytest.raises(IPFSError, match=f"^{start}{reason}".format(cid_text(file.leaf))):
        await kubo.export(file.root)
    assert [("recursive", "")] == await kubo.pins_of(file.text)


@pytest.mark.parametrize("kind", ["empty", "altered"])
async def test_export_does_not_check_the_hash_of_its_root(kubo: API, file: File, kind: str) -> None:
    for cid in (file.root, file.leaf):
        kubo.damage(cid, kind)

        left = Block(cid, DAMAGES[kind](file.blocks[cid]))
        assert (await kubo.export(cid)).startswith(car(cid, left))


@pytest.mark.parametrize(
    ("kind", "error"),
    [
        ("missing", r"^block was not found locally \(offline\): ipld: could not find {0}$"),
        ("garbled", r"^root blk load failed: protobuf: \(PBNode\) invalid wireType"),
        ("misleading", '"Links/0/Hash": could not load link "bafkrei.*could not find'),
    ],
)
async def test_export_fails_at_a_bad_root(kubo: API, file: File, kind: str, error: str) -> None:
    kubo.damage(file.root, kind)

    with pytest.raises(IPFSError, match=error.format(file.text)):
        await kubo.export(file.root)


async def test_put_of_a_missing_block_is_skipped_until_a_read_fails(kubo: API, file: File) -> None:
    async def pieces() -> AsyncIterator[bytes]:
        yield car(file.root, good)

    good = Block(file.leaf, file.blocks[file.leaf])
    kubo.damage(file.leaf, "missing")

    await kubo.daemon.put_blocks([good])
    await kubo.daemon.import_car(pieces())
    with pytest.raises(IPFSError, match="not found locally"):
        await kubo.daemon.get_block(file.leaf)
    await kubo.daemon.put_blocks([good])

    assert good.data == await kubo.daemon.get_block(file.leaf)


@pytest.mark.parametrize("part", ["root", "leaf"])
async def test_altered_block_needs_a_drop_and_a_failed_read(
    kubo: API, file: File, part: str
) -> None:
    cid = getattr(file, part)
    good, raw = (cid, file.blocks[cid]), as_raw(cid)
    found = (
        f"block {cid_text(raw)} was corrupt (block in storage has different hash than requested)"
    )
    await kubo.ask("repo/gc")  # Other tests leave garbage on a real daemon.
    kubo.damage(cid, "altered")

    await kubo.daemon.put_blocks([good])
    assert DAMAGES["altered"](good[1]) == await kubo.daemon.get_block(cid)
    plain = [found, "error: verify complete, 1 blocks corrupt"]
    assert plain == await kubo.verify_repository()
    assert plain == await kubo.verify_repository(unknown="true")  # as "drop" is to an old Kubo
    dropped = [f"{found}, removed", "verify complete, 1 blocks corrupt, 1 removed"]
    assert dropped == await kubo.verify_repository(drop="true")
    await kubo.daemon.put_blocks([good])
    assert ["verify complete, all blocks validated."] == await kubo.verify_repository()
    with pytest.raises(IPFSError, match="not found locally"):
        await kubo.daemon.get_block(raw)
    await kubo.daemon.put_blocks([(raw, good[1])])

    assert good[1] == await kubo.daemon.get_block(cid)
    assert [] == await kubo.ask("repo/gc")


async def test_drop_deletes_a_block_that_cannot_be_opened(kubo: API, file: File) -> None:
    kubo.damage(file.leaf, "unreadable")

    found, _ = await kubo.verify_repository(drop="true")

    assert re.fullmatch(rf"block {cid_text(file.leaf)} was corrupt \(open .*\), removed", found)
    with pytest.raises(IPFSError, match="not found locally"):
        await kubo.daemon.get_block(file.leaf)


async def test_only_a_block_without_a_pin_can_be_removed(kubo: API, file: File) -> None:
    async def refusal(cid: bytes) -> str:
        [answer] = await kubo.ask("block/rm", cid_text(cid))
        return answer.get("Error", "")

    kubo.damage(file.leaf, "altered")
    assert f"pinned via {file.text}" == await refusal(file.leaf)
    assert "pinned: recursive" == await refusal(file.root)
    await kubo.ask("pin/rm", file.text)

    assert "" == await refusal(file.leaf)
    assert f"ipld: could not find {cid_text(file.leaf)}" == await refusal(file.leaf)
    await kubo.daemon.put_blocks([(file.leaf, file.blocks[file.leaf])])
    assert await kubo.export(file.root)


async def test_pinned_block_can_be_removed_under_another_codec(kubo: API, file: File) -> None:
    for cid, alias in ((file.leaf, as_node(file.leaf)), (file.root, as_raw(file.root))):
        assert [{"Hash": cid_text(alias)}] == await kubo.ask("block/rm", cid_text(alias))
        assert not await kubo.daemon.has_blocks([cid])


@pytest.mark.parametrize(("part", "kind"), [("leaf", "altered"), ("root", "empty")])
async def test_pin_checks_no_hash(kubo: API, file: File, part: str, kind: str) -> None:
    await kubo.ask("pin/rm", file.text)
    kubo.damage(getattr(file, part), kind)

    assert [{"Pins": [file.text]}] == await kubo.ask("pin/add", file.text, offline="true")


async def test_garbled_root_cannot_be_pinned(kubo: API, file: File) -> None:
    kubo.damage(file.root, "garbled")

    with pytest.raises(IPFSError, match=r"^pin: protobuf: \(PBNode\)"):
        await kubo.ask("pin/add", file.text)
    assert [("recursive", "")] == await kubo.pins_of(file.text)


async def test_update_reads_no_block_of_the_old_version(kubo: API, file: File, data: bytes) -> None:
    new = await kubo.add(data + b"new")
    kubo.damage(file.leaf, "missing")

    await kubo.ask("pin/update", file.text, new, unpin="false")

    assert [("recursive", "")] == await kubo.pins_of(new)
    assert not await kubo.is_complete(new)


async def test_fetch_heals_a_missing_block_but_no_altered_one(
    pair: tuple[API, API], file: File, data: bytes
) -> None:
    near, far = pair
    await far.add(data)
    other = next(iter(file.blocks))
    near.damage(file.leaf, "missing")
    near.damage(other, "altered")

    await near.daemon.fetch_dag(file.root, timeout_s=30)

    assert file.blocks[file.leaf] == await near.daemon.get_block(file.leaf)
    assert file.blocks[other] != await near.daemon.get_block(other)


async def test_fetch_refuses_altered_bytes(pair: tuple[API, API], file: File) -> None:
    near, far = pair
    near.damage(file.leaf, "altered")
    await far.daemon.fetch_block(file.root)

    with trio.move_on_after(0.5):
        await far.daemon.fetch_block(file.leaf)

    assert not await far.daemon.has_blocks([file.leaf])


async def test_garbage_collection_removes_the_leaves_of_an_empty_root(
    kubo: API, file: File
) -> None:
    kubo.damage(file.root, "empty")

    assert {"Key": {"/": cid_text(file.leaf)}} in await kubo.ask("repo/gc")


@pytest.mark.parametrize("kind", ["missing", "garbled", "unreadable"])
async def test_garbage_collection_ends_at_a_bad_root(kubo: API, file: File, kind: str) -> None:
    kubo.damage(file.root, kind)
    blocks = kubo.daemon.collect_garbage()

    assert (await anext(blocks)).error.startswith(f"could not retrieve links for {file.text}: ")
    assert (await anext(blocks)).error.startswith("garbage collection aborted")
    with pytest.raises(IPFSError, match=r"^encountered errors during gc run$"):
        await anext(blocks)
    assert await kubo.daemon.has_blocks([file.leaf])


async def test_restart_closes_connections_and_forgets_the_cache(
    pair: tuple[API, API], daemons: list[Any], file: File
) -> None:
    near, _ = pair
    near.damage(file.leaf, "altered")
    await near.daemon.identity()
    query = {"arg": cid_text(raw_sha256_cid(b"nowhere")), "progress": "true"}

    async with near.client.post("pin/add", query, timeout_s=30) as answers:
        await anext(answers)
        near.restart()
        with pytest.raises(IPFSError):
            _ = [answer async for answer in answers]
    if isinstance(daemons[0], Kubo):
        daemons[0].connect(daemons[1])
    await near.daemon.put_blocks([(file.leaf, file.blocks[file.leaf])])

    assert await near.export(file.root)
    assert not near.daemon.is_connected
    await near.daemon.identity()
    assert (1, True) == (near.daemon.restarts, near.daemon.is_connected)


@pytest.mark.parametrize("kind", ["missing", "bad sector"])
@pytest.mark.parametrize("recursive", ["true", "false"])
async def test_refs_reads_each_block_that_it_lists(
    kubo: API, file: File, kind: str, recursive: str
) -> None:
    kubo.damage(file.leaf, kind)

    *listed, last = await kubo.ask("refs", file.text, recursive=recursive, offline="true")

    assert [{"Ref": cid_text(next(iter(file.blocks))), "Err": ""}] == listed
    assert "failed to fetch all nodes" == last["Err"]


@pytest.mark.parametrize("kind", ["missing", "altered", "unreadable", "bad sector"])
async def test_only_missing_blocks_are_absent(kubo: API, file: File, kind: str) -> None:
    kubo.damage(file.leaf, kind)
    unknown = [*(raw_sha256_cid(b"%d" % n) for n in range(300)), b"\x12\x20" + bytes(range(32))]

    absent = await kubo.daemon.absent_among([unknown[0], *file.blocks, *unknown[1:]])

    assert {*unknown, *[file.leaf] * (kind == "missing")} == absent


@pytest.mark.parametrize("kind", ["missing", "unreadable", "bad sector"])
async def test_local_export_silently_leaves_out_a_block(kubo: API, file: File, kind: str) -> None:
    *leaves, root = (Block(*item) for item in file.blocks.items() if item[0] != file.leaf)
    kubo.damage(file.leaf, kind)

    if await kubo.has_local_export():
        assert car(file.root, root, *leaves) == await kubo.export(file.root, is_local=True)
    else:
        query = {"arg": file.text, "local-only": "true", "offline": "true"}
        with pytest.raises(IPFSError, match=f'could not load link "{cid_text(file.leaf)}"'):
            await kubo.client.read("dag/export", query, timeout_s=30)


async def test_bad_sector_stays_until_its_file_is_dropped(
    pair: tuple[API, API], file: File, data: bytes
) -> None:
    near, far = pair
    good, error = (file.leaf, file.blocks[file.leaf]), r"read /\S+\.data: input/output error"
    await far.add(data)
    near.damage(file.leaf, "bad sector")

    for command in ("block/stat", "block/get"):
        with pytest.raises(IPFSError, match=f"^{error}$"):
            await near.ask(command, cid_text(file.leaf))
        await near.daemon.put_blocks([good])
        assert not any(ref["Err"] for ref in await near.ask("refs", file.text))
    found, _ = await near.verify_repository(drop="true")
    assert re.fullmatch(rf"block {cid_text(file.leaf)} was corrupt \({error}\), removed", found)
    assert not await near.is_complete(file.text)
    await near.daemon.put_blocks([good])

    assert await near.is_complete(file.text)


async def test_empty_repository_has_one_block(kubo: API) -> None:
    await kubo.clear()

    [listed] = await kubo.ask("refs/local")

    assert await kubo.daemon.get_block(parse_cid(listed["Ref"]))


# -- unusual DAGs


async def test_deep_dag_is_fetched_kept_and_walked(pair: tuple[API, API], data: bytes) -> None:
    near, far = pair
    root, blocks = chain(data, 20)
    await far.daemon.put_blocks(list(blocks.items()))

    await near.ask("pin/add", cid_text(root))
    await near.ask("repo/gc")

    _, *below = map(cid_text, reversed(blocks))
    for recursive, expected in (("true", below), ("false", below[:1])):
        refs = await near.ask("refs", cid_text(root), recursive=recursive, offline="true")
        assert expected == [ref["Ref"] for ref in refs]
    assert car(root, *map(Block._make, reversed(blocks.items()))) == await near.export(root)


async def test_export_of_a_long_hash_fails_or_ends_an_older_daemon(
    kubo: API, daemons: list[Any], data: bytes
) -> None:
    root, blocks = chain(data, 1, long_cid)
    await kubo.daemon.put_blocks(list(blocks.items()))
    await kubo.ask("pin/add", cid_text(root))
    assert await kubo.is_complete(cid_text(root))
    if await kubo.has_local_export():
        assert data in await kubo.export(root, is_local=True)

    if await kubo.survives_export_panic():
        with pytest.raises(IPFSError, match="internal error during CAR export"):
            await kubo.export(root)
        assert await kubo.is_complete(cid_text(root))
        return

    with trio.fail_after(20), suppress(IPFSUnavailable):
        await kubo.export(root)
        while True:  # The export may end without an error, just before the process does.
            await kubo.ask("id")

    kubo.restart()
    if isinstance(daemons[0], Kubo):
        daemons[0].connect(daemons[1])


# -- the lock of collections


@pytest.mark.parametrize("command", ["repo/gc", "block/rm"])
async def test_abandoned_collection_blocks_pins_until_the_running_pin_ends(
    kubo: API, file: File, data: bytes, command: str
) -> None:
    async def waits(*arguments: str) -> bool:
        with trio.move_on_after(0.4) as waiting:
            await kubo.ask(*arguments)
        return waiting.cancelled_caught

    root, blocks = chain(data, 1)
    await kubo.daemon.put_blocks([(root, blocks[root])])
    garbage, other = await kubo.add(data + b"garbage"), await kubo.add(data + b"other")

    query = {"arg": cid_text(root), "progress": "true"}
    async with kubo.client.post("pin/add", query, timeout_s=30) as answers:
        while not (await anext(answers)).get("Progress"):
            pass
        assert await waits(command, *[garbage] * (command == "block/rm"))
        assert await waits("pin/add", other)
        assert await waits("pin/rm", file.text)
        assert await kubo.is_complete(await kubo.add(data + b"more"))

    await kubo.ask("pin/add", other)
    assert await kubo.is_complete(garbage)


async def test_collection_does_not_wait_for_a_pin_without_its_root(kubo: API, data: bytes) -> None:
    query = {"arg": cid_text(raw_sha256_cid(data)), "progress": "true"}
    async with kubo.client.post("pin/add", query, timeout_s=30) as answers:
        await anext(answers)

        await kubo.ask("repo/gc")
