"""Tests of verifying and healing with two real Kubo daemons that are not connected."""

import json
import signal
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from secrets import token_hex

import pytest

from node.errors import IPFSError
from node.ipfs.integrity import Fault, Flaw
from node.tracker.interface import TrackerStatus
from node.tracker.verification import UNHEALABLE, Finding
from pinstate.cid import cid_text, parse_cid, raw_sha256_cid
from tests.support.node.healing_rig import Holder, holder
from tests.support.node.tracker_rig import pin
from tests.support.processes.daemons import made_peers
from tests.support.processes.go_build import build_ipfs
from tests.support.processes.kubo import Kubo
from tests.system.interop.kubo_blocks import connected, file_of

pytestmark = pytest.mark.go

DENIED = raw_sha256_cid(b"denied")


@pytest.fixture(scope="module")
def kubos(
    go_binaries: Callable[[str], Path], tmp_path_factory: pytest.TempPathFactory
) -> Iterator[list[Kubo]]:
    kubos = [Kubo(build_ipfs(), tmp_path_factory.mktemp("kubo") / "ipfs") for _ in range(2)]
    kubos[0].run("config", "--json", "Experimental.FilestoreEnabled", "true")
    (kubos[0].folder / "denylists").mkdir()
    (kubos[0].folder / "denylists/a.deny").write_text(f"/ipfs/{cid_text(DENIED)}\n")
    try:
        for kubo in kubos:
            kubo.start()
        yield kubos
    finally:
        for kubo in kubos:
            kubo.stop()


@asynccontextmanager
async def holding(kubos: list[Kubo], folder: Path, root: str) -> AsyncIterator[Holder]:
    pins = [pin("file").replace(cid=parse_cid(root))]
    async with (
        connected(kubos[0]) as own,
        connected(kubos[1]) as other,
        holder(folder, own, other, pins=pins) as peer,
    ):
        await peer.until(TrackerStatus.PINNED, parse_cid(root))
        yield peer


def add(kubos: list[Kubo], text: str, **options: str) -> str:
    [root] = {kubo.add(text, **options) for kubo in kubos}
    return root


def put(kubos: list[Kubo], codec: str, value: object) -> str:
    arguments, data = ("dag", "put", f"--store-codec={codec}"), json.dumps(value).encode()
    [cid] = {kubo.run(*arguments, stdin=data) for kubo in kubos}
    return cid


async def test_blocks_of_each_kind_are_healed_whatever_their_damage(kubos, tmp_path) -> None:
    file = add(
        kubos, "".join(f"{n:4}" for n in range(12)), chunker="size-4", **{"max-file-links": "4"}
    )
    inner = kubos[0].run("refs", file).split()[1]
    leaf = add(kubos, "a leaf with another hash function", hash="blake3")
    links = [{"/": cid} for cid in (file, leaf, "bafkqablimvwgy3y")]
    middle = put(kubos, "dag-json", links)
    root = put(kubos, "dag-cbor", {'could not load link "bafkqaaa"': ["x", {"/": middle}]})
    cids = [root, middle, file, leaf, *kubos[0].run("refs", "-r", file).split()]
    good = {cid: file_of(kubos[0], cid).read_bytes() for cid in cids}
    damages = [lambda _: b"", lambda _: b"\xff" * 20, lambda b: b[:9] + bytes([b[9] ^ 1]) + b[10:]]

    async with holding(kubos, tmp_path, root) as peer:
        assert Finding.WHOLE == (await peer.verify(parse_cid(root))).finding
        async with connected(kubos[0]) as daemon:
            for cid in (root, middle, file, inner, leaf):
                for damage in damages:
                    file_of(kubos[0], cid).write_bytes(damage(good[cid]))
                    expected = Fault(parse_cid(cid), Flaw.ALTERED)
                    for top in (root, cid):
                        assert expected == await daemon.find_fault(
                            parse_cid(top), is_recursive=True
                        )
                file_of(kubos[0], cid).write_bytes(good[cid])

        for cid, damage in zip((root, inner, leaf), damages, strict=True):
            file_of(kubos[0], cid).write_bytes(damage(good[cid]))
        assert Finding.HEALED == (await peer.verify(parse_cid(root))).finding
        assert good == {cid: file_of(kubos[0], cid).read_bytes() for cid in cids}

        for cid in good:
            file_of(kubos[0], cid).unlink()
        assert Finding.HEALED == (await peer.verify(parse_cid(root))).finding
        assert good == {cid: file_of(kubos[0], cid).read_bytes() for cid in cids}


async def test_only_a_missing_block_or_a_wrong_hash_is_a_fault(kubos) -> None:
    root = add(kubos, "one, two", chunker="size-4", **{"cid-version": "1"})
    leaf = file_of(kubos[0], kubos[0].run("refs", root).split()[0])
    async with connected(kubos[0]) as daemon:
        assert None is await daemon.find_fault(parse_cid("bafkqablimvwgy3y"), is_recursive=True)
        with pytest.raises(IPFSError, match="blocked"):
            await daemon.find_fault(DENIED, is_recursive=True)
        leaf.unlink()
        leaf.symlink_to(leaf.name)
        try:
            with pytest.raises(IPFSError, match="too many levels"):
                await daemon.find_fault(parse_cid(root), is_recursive=True)
            assert None is await daemon.find_fault(parse_cid(root), is_recursive=False)
        finally:
            leaf.unlink()


async def test_io_errors_are_a_fault_only_while_another_block_can_be_read(kubos) -> None:
    root = kubos[0].add("the only block of its pin")
    good = {path: path.read_bytes() for path in kubos[0].folder.glob("blocks/*/*.data")}

    def spoil(path: Path) -> None:
        path.unlink()
        path.symlink_to("/proc/self/mem")  # Address 0 is not mapped, so a read fails with EIO.

    try:
        async with connected(kubos[0]) as daemon:
            spoil(file_of(kubos[0], root))
            fault = await daemon.find_fault(parse_cid(root), is_recursive=True)
            assert Fault(parse_cid(root), Flaw.UNREADABLE) == fault
            for path in good:
                spoil(path)
            with pytest.raises(IPFSError, match="input/output error"):
                await daemon.find_fault(parse_cid(root), is_recursive=True)
    finally:
        for path, data in good.items():
            path.unlink()
            path.write_bytes(data)


async def test_pins_that_are_read_together_are_confirmed_only_if_small_and_whole(kubos) -> None:
    texts = ["first", "missing leaf", "empty root", "second", token_hex(2_000_000), "after it"]
    roots = [
        kubos[0].add(text, chunker=f"size-{4 if len(text) < 20 else 99_999}") for text in texts
    ]
    file_of(kubos[0], kubos[0].run("refs", roots[1]).split()[0]).unlink()
    file_of(kubos[0], roots[2]).write_bytes(b"")
    async with connected(kubos[0]) as daemon:
        whole = await daemon.whole_among([DENIED, *map(parse_cid, roots)])
    file_of(kubos[0], roots[2]).unlink()
    assert {parse_cid(roots[n]) for n in (0, 3, 5)} == whole


async def test_changed_file_of_the_filestore_needs_another_holder(kubos, tmp_path) -> None:
    file = kubos[0].folder.parent / "file"
    file.write_text("kept in a file")
    root = kubos[0].run("add", "-Q", "--nocopy", str(file))
    assert root == kubos[1].add("kept in a file", **{"cid-version": "1"})
    async with holding(kubos, tmp_path, root) as peer:
        for change in (lambda: file.write_text("KEPT in a file"), file.unlink):
            change()
            assert (await peer.verify(parse_cid(root))).reason.startswith(UNHEALABLE)
        file.write_text("kept in a file")
        assert Finding.HEALED == (await peer.verify(parse_cid(root))).finding


def test_member_without_kubo_reads_past_altered_block_and_killed_holder(kubos, tmp_path) -> None:
    text = token_hex(20_000_000)  # More than the read-ahead and the sockets hold.
    root = add(kubos, text)
    leaf = file_of(kubos[0], kubos[0].run("refs", root).split()[2])
    good = leaf.read_bytes()
    with made_peers(tmp_path, 3, ipfs=(*(kubo.api_multiaddr for kubo in kubos), "")) as daemons:
        for daemon in daemons:
            daemon.start()
        first, _, reader = daemons
        for daemon in daemons:
            daemon.wait_until(lambda status: status["leader"])
        with first.http() as at_first, reader.http() as http:

            def is_pinned(_status: object) -> bool:
                [info] = at_first.get(f"/pins/{root}?local=true").json()["peer_map"].values()
                return info["status"] == "pinned"

            at_first.post(f"/pins/{root}?replication-min=-1&replication-max=-1").raise_for_status()
            first.wait_until(is_pinned)
            leaf.write_bytes(good[:99] + b"!" + good[100:])
            assert text.encode() == http.get(f"/ipfs/{root}", timeout=60).content
            first.wait_until(lambda _: file_bytes(leaf) == good)

            with http.stream("GET", f"/ipfs/{root}", timeout=60) as response:
                pieces = response.iter_bytes()
                start = next(pieces)
                first.stop(signal.SIGKILL)
                assert text.encode() == start + b"".join(pieces)


def file_bytes(path: Path) -> bytes:
    with suppress(FileNotFoundError):
        return path.read_bytes()
    return b""
