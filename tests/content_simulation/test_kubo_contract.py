"""What the simulation assumes about Kubo. Each test runs with the model and with real daemons."""

from __future__ import annotations

import math
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import closing, contextmanager
from hashlib import sha256
from pathlib import Path
from typing import Any

import pytest

from node.errors import IPFSError
from node.ipfs.car import Block
from node.ipfs.daemon import IPFSDaemon, http_client
from pinstate.cid import cid_text, parse_cid, raw_sha256_cid
from pinstate.pin import PinMode
from tests.chaos.namespaces import missing_for_namespaces
from tests.content_simulation.blocks import ADD_OPTIONS, CHUNK_BYTES, MULTIPART, multipart, split
from tests.content_simulation.kubo import KuboModel
from tests.content_simulation.kubo_client import KuboClient
from tests.interop.conftest import go_binaries  # noqa: F401 - a fixture
from tests.interop.go_build import build_ipfs
from tests.interop.kubo import Kubo
from tests.node.cars import car
from tests.node.fake_ipfs import CONFIG


class API:
    def __init__(self, kubo: Kubo | KuboModel) -> None:
        self._kubo = kubo
        self.client = (
            http_client(kubo.api_multiaddr) if isinstance(kubo, Kubo) else KuboClient(kubo)
        )
        self.daemon = IPFSDaemon(self.client, CONFIG)

    def lose_block(self, block: bytes) -> None:
        if isinstance(self._kubo, Kubo):
            next(f for f in self._kubo.folder.rglob("*.data") if f.read_bytes() == block).unlink()
        else:
            del self._kubo.blocks[raw_sha256_cid(block)]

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

    async def is_complete(self, cid: str) -> bool:
        refs = await self.ask("refs", cid, recursive="true", offline="true")
        return not any(ref["Err"] for ref in refs)


@pytest.fixture(scope="module")
def real_daemons(
    go_binaries: Callable[[str], Path],  # noqa: F811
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
def daemons(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> list[Any]:
    """Two connected daemons."""
    if request.param == "real":
        return request.getfixturevalue("real_daemons")
    return _connected_models(monkeypatch)


def _connected_models(monkeypatch: pytest.MonkeyPatch) -> list[KuboModel]:
    monkeypatch.setattr(f"{KuboModel.__module__}._PROGRESS_S", 0)
    near, far = KuboModel(1, lambda: 0), KuboModel(2, lambda: 0)
    near.peers, far.peers = [far], [near]
    return [near, far]


@pytest.fixture(
    params=["model", pytest.param("real", marks=[pytest.mark.go, pytest.mark.root])],
)
def small_and_large(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> Iterator[list[Any]]:
    """Two connected daemons. The first has space for the blocks of a few files."""
    if request.param == "model":
        small, large = _connected_models(monkeypatch)
        small.max_bytes = 2000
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
    kubo.lose_block(data[:CHUNK_BYTES])  # So the second pin cannot end before it is cancelled.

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


@pytest.mark.slow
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

        await small.ask("repo/gc")
        await small.daemon.pin(parse_cid(wanted), max_depth=-1)
        assert await small.is_complete(wanted)
        assert await small.is_complete(kept)
