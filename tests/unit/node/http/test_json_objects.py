"""Streams of JSON objects as a client of IPFS Cluster reads them."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from node.http.json_objects import StreamResponse, parse_object
from raft_over_libp2p.errors import NoLeader
from tests.support.node.http_wire import HOST, connected, read_all


async def _body(folder: Path, objects: AsyncIterator[list[dict[str, object]]]) -> bytes:
    """Return what the server sends after the headers."""
    async with connected(StreamResponse(objects), folder) as stream:
        await stream.send_all(b"GET / HTTP/1.1\r\n" + HOST + b"Connection: close\r\n\r\n")
        await stream.send_eof()
        return (await read_all(stream)).partition(b"\r\n\r\n")[2]


async def test_error_after_the_first_object_is_in_the_trailer(
    tmp_path: Path, autojump_clock: object
) -> None:
    async def objects() -> AsyncIterator[list[dict[str, object]]]:
        yield [{"a": 1}]
        raise NoLeader("nobody\nleads")

    body = await _body(tmp_path, objects())

    assert b'8\r\n{"a":1}\n\r\n0\r\nX-Stream-Error: nobody leads\r\n\r\n' == body


async def test_complete_stream_has_an_empty_trailer(tmp_path: Path, autojump_clock: object) -> None:
    async def objects() -> AsyncIterator[list[dict[str, object]]]:
        yield [{"a": 1}, {"b": "ü\ud800"}]

    body = await _body(tmp_path, objects())

    assert '{"a":1}\n{"b":"ü?"}\n'.encode() in body
    assert body.endswith(b"0\r\nX-Stream-Error: \r\n\r\n")


@pytest.mark.parametrize("data", [b"", b"{", b"[]", b"1", b"[" * 99999, b"\xff", b'{"a":1} {}'])
def test_only_one_json_object_is_accepted(data: bytes) -> None:
    with pytest.raises(ValueError):
        parse_object(data)
