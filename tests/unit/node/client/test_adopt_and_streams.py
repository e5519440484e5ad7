"""Calls that must not go to a second daemon: adoptions, and uploads from streams."""

import io
import os
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from urllib.request import urlopen

import anyio
import pytest
import trio

from node import InvalidRequest, NotDone, Unavailable, limits
from node.api.upload import Upload, parts_of
from node.api.without_loop import run_now
from tests.support.node.fake_daemon import Answer, FakeDaemon
from tests.unit.node.client.faulty_daemons import client_of, with_faults
from tests.unit.node.client.simulation import CIDS

CHUNK_BYTES = limits.CLIENT_UPLOAD_CHUNK_BYTES


def content_of(body: bytes) -> bytes:
    return body.partition(b"\r\n\r\n")[2].rpartition(b"\r\n--")[0]


def test_adoption_goes_only_to_the_first_address() -> None:
    world = with_faults(a="refused")
    client = client_of(world)
    run_now(client.pin(CIDS[0]))

    with pytest.raises(Unavailable, match="a:9094"):
        run_now(client.pin(CIDS[0], adopt=True))

    assert ["a", "b", "a"] == [host for host, _ in world.attempts]


@pytest.mark.parametrize("make", [list, lambda items: io.BytesIO(b"".join(items))])
def test_stream_that_can_be_read_again_reaches_the_next_daemon_whole(make) -> None:
    world, items = with_faults(a="no_leader"), [b"", b"x" * (CHUNK_BYTES + 1), bytearray(b"y")]

    run_now(client_of(world).add(make(items)))

    assert [b"".join(items)] == list(map(content_of, world.applied))


def test_file_object_is_read_from_its_position_and_stays_open() -> None:
    world, file = with_faults(a="no_leader"), io.BytesIO(b"headbody")
    file.read(4)

    run_now(client_of(world).add(file))

    assert ([b"body"], False) == (list(map(content_of, world.applied)), file.closed)


@pytest.mark.parametrize(("fault", "applied"), [("refused", [b"once"]), ("no_leader", [])])
def test_iterator_goes_to_the_next_daemon_only_if_it_is_unread(fault: str, applied: list) -> None:
    world = with_faults(a=fault)

    with suppress(Unavailable):
        run_now(client_of(world).add(iter([b"once"])))

    assert applied == list(map(content_of, world.applied))


def _failing() -> Iterator[bytes]:
    yield b"x" * 2 * CHUNK_BYTES
    raise ConnectionResetError("the source is gone")


class _AsyncFile:
    async def read(self, _size: int) -> bytes:
        return b""


@pytest.mark.parametrize(
    ("make", "kind", "text"),
    [
        (_failing, NotDone, "ConnectionResetError: the source is gone"),
        (lambda: io.StringIO("text"), InvalidRequest, "open it with 'rb'"),
        (lambda: [b"bytes", "text"], InvalidRequest, "str instead of bytes"),
        (lambda: {b"no", b"order"}, InvalidRequest, "not set"),
        (_AsyncFile, InvalidRequest, "needs an async peer or client"),
    ],
)
def test_bad_stream_gives_a_clear_error_and_pins_nothing(make, kind: type, text: str) -> None:
    world = with_faults()

    with pytest.raises(kind, match=text):
        run_now(client_of(world).add(make()))

    assert [] == world.applied
    assert len(world.attempts) <= 1


def test_source_that_only_seems_to_end_pins_nothing(other: FakeDaemon) -> None:
    world, (reading, writing) = with_faults(), os.pipe()
    os.set_blocking(reading, False)
    with (
        os.fdopen(reading, "rb") as pipe,
        os.fdopen(writing, "wb"),
        pytest.raises(InvalidRequest, match="NoneType"),
    ):
        run_now(client_of(world).add(pipe))

    other.answers["GET /cut"] = Answer(
        b"half", 200, (("Content-Length", "8"), ("Connection", "close"))
    )
    with urlopen(f"{other.url}/cut") as response, pytest.raises(NotDone, match="cut short"):  # noqa: S310
        run_now(client_of(world).add(response))

    assert [] == world.applied


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_streams_are_read_in_bounded_pieces_beside_the_event_loop(
    backend: str, tmp_path: Path
) -> None:
    data, threads = os.urandom(3 * CHUNK_BYTES + 1), set()
    (tmp_path / "file").write_bytes(data)
    in_thread = partial(anyio.to_thread.run_sync, abandon_on_cancel=True)

    def reusing_its_buffer() -> Iterator[bytearray]:
        buffer = bytearray()
        for start in range(0, len(data), 1000):
            threads.add(threading.get_ident())
            buffer[:] = data[start : start + 1000]
            yield buffer

    async def one_large_item() -> AsyncIterator[bytes]:
        yield b""
        yield data

    async def check() -> None:
        opening = trio.open_file if backend == "trio" else anyio.open_file
        async with await opening(tmp_path / "file", "rb") as file:
            for content in (reusing_its_buffer(), one_large_item(), file):
                upload = Upload(await parts_of(content, in_thread, has_hidden=False), in_thread)
                pieces = [piece async for piece in upload]

                assert data == content_of(b"".join(pieces))
                assert all(0 < len(piece) <= CHUNK_BYTES for piece in pieces)
                assert not upload.can_restart
            assert not file.closed
        assert threading.get_ident() not in threads

    anyio.run(check, backend=backend)
