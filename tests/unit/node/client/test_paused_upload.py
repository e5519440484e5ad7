"""An upload whose input pauses for too long is not done, and its error names the limit."""

import json
import math
import socket
from collections.abc import Iterator
from itertools import repeat
from pathlib import Path

import pytest
from starlette.requests import Request
from starlette.types import Receive, Scope, Send

from node import ClusterClient
from node.api.errors import NotDone
from node.http.body import BodyStream
from tests.support.node.http_wire import HOST, connected, read_all


async def _take_upload(scope: Scope, receive: Receive, _send: Send) -> None:
    async for _ in BodyStream(Request(scope, receive)):
        pass


@pytest.mark.parametrize(("read_timeout_s", "limit"), [(math.inf, "120 s"), (10, "read_timeout")])
async def test_daemon_answers_a_paused_upload_with_its_limit(
    tmp_path: Path, autojump_clock, read_timeout_s: float, limit: str
) -> None:
    async with connected(_take_upload, tmp_path, read_timeout_s=read_timeout_s) as stream:
        await stream.send_all(b"POST /add HTTP/1.1\r\nContent-Length: 2\r\n%b\r\na" % HOST)
        head, _, body = (await read_all(stream)).partition(b"\r\n\r\n")

    assert head.startswith(b"HTTP/1.1 408")
    assert "not-done" == json.loads(body)["outcome"]
    assert limit in json.loads(body)["message"]


@pytest.mark.slow
def test_stream_that_the_daemon_drops_unanswered_is_not_done() -> None:
    def content() -> Iterator[bytes]:
        yield b"a"
        server.accept()[0].close()
        yield from repeat(bytes(1024 * 1024), 100)

    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        ClusterClient(f"http://127.0.0.1:{server.getsockname()[1]}") as client,
        pytest.raises(NotDone, match=r"nothing is pinned.*120 s"),
    ):
        client.add(content(), keep_names=True)  # With the flag, no question precedes the upload.
