"""Requests that HTTP servers get wrong, as bytes: what is answered, and what is refused."""

from pathlib import Path

import pytest

from node import limits
from tests.support.node.certificates import TLSContexts
from tests.support.node.http_wire import HOST, ask

_CHUNKED = b"POST /a HTTP/1.1\r\nTransfer-Encoding: chunked\r\n" + HOST + b"\r\n"
_WELL_FORMED = {
    "GET": ([b"GET /a HTTP/1.1\r\n" + HOST + b"\r\n"], ["GET /a?"]),
    "empty lines before it": ([b"\r\n\r\nGET /a HTTP/1.1\r\n" + HOST + b"\r\n"], ["GET /a?"]),
    "an escaped path and a query": (
        [b"GET /%61%20b?c=%20d HTTP/1.1\r\n" + HOST + b"\r\n"],
        ["GET /a b?c=%20d"],
    ),
    "HTTP/1.0 without a Host": ([b"GET /a HTTP/1.0\r\n\r\n"], ["GET /a?"]),
    "OPTIONS *": ([b"OPTIONS * HTTP/1.1\r\n" + HOST + b"\r\n"], ["OPTIONS *?"]),
    "an absolute URL": ([b"GET http://y/a?q=1 HTTP/1.1\r\n" + HOST + b"\r\n"], ["GET /a?q=1"]),
    "three pipelined": (
        [
            b"GET /1 HTTP/1.1\r\n" + HOST + b"\r\n"
            b"POST /2 HTTP/1.1\r\nContent-Length: 3\r\n" + HOST + b"\r\nabc"
            b"GET /3 HTTP/1.1\r\n" + HOST + b"\r\n"
        ],
        ["GET /1?", "POST /2?abc", "GET /3?"],
    ),
    "another one after Connection: close": (
        [
            b"GET /1 HTTP/1.1\r\nConnection: Close\r\n" + HOST + b"\r\n"
            b"GET /2 HTTP/1.1\r\n" + HOST + b"\r\n"
        ],
        ["GET /1?"],
    ),
    "byte by byte": (
        [
            bytes([byte])
            for byte in b"POST /a HTTP/1.1\r\nContent-Length: 3\r\n" + HOST + b"\r\nabc"
            b"GET /2 HTTP/1.1\r\n" + HOST + b"\r\n"
        ],
        ["POST /a?abc", "GET /2?"],
    ),
    "chunked with extension and trailer": (
        [
            _CHUNKED + b"3;ext=1\r\na\nc\r\n",
            b"2\r\nde\r\n0\r\nHost: evil\r\n\r\nGET /2 HTTP/1.1\r\n" + HOST + b"\r\n",
        ],
        ["POST /a?a\ncde", "GET /2?"],
    ),
    "an upgrade to HTTP/2 with a body (curl --http2 -d)": (
        [
            b"POST /a HTTP/1.1\r\nConnection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\n"
            b"HTTP2-Settings: AAMAAABkAAQCAAAAAAIAAAAA\r\nContent-Length: 3\r\n" + HOST + b"\r\nabc"
            b"GET /2 HTTP/1.1\r\n" + HOST + b"\r\n"
        ],
        ["POST /a?abc", "GET /2?"],
    ),
}
_REFUSED = {
    "no Host": (400, b"GET /a HTTP/1.1\r\n\r\n"),
    "two Hosts": (400, b"GET /a HTTP/1.1\r\n" + HOST + HOST + b"\r\n"),
    "a length and chunks": (
        400,
        b"POST /a HTTP/1.1\r\nContent-Length: 4\r\nTransfer-Encoding: chunked\r\n"
        + HOST
        + b"\r\n0\r\n\r\n",
    ),
    "chunks and a length": (
        400,
        b"POST /a HTTP/1.1\r\nTransfer-Encoding: chunked\r\nContent-Length: 4\r\n"
        + HOST
        + b"\r\n0\r\n\r\n",
    ),
    "two lengths": (
        400,
        b"POST /a HTTP/1.1\r\nContent-Length: 4\r\nContent-Length: 5\r\n" + HOST + b"\r\nabcd",
    ),
    "a length of +3": (400, b"POST /a HTTP/1.1\r\nContent-Length: +3\r\n" + HOST + b"\r\nabc"),
    "an unknown encoding": (
        400,
        b"POST /a HTTP/1.1\r\nTransfer-Encoding: xchunked\r\n" + HOST + b"\r\n0\r\n\r\n",
    ),
    "a compressed body": (
        400,
        b"POST /a HTTP/1.1\r\nTransfer-Encoding: gzip, chunked\r\n" + HOST + b"\r\n0\r\n\r\n",
    ),
    "chunks in HTTP/1.0": (
        400,
        b"POST /a HTTP/1.0\r\nTransfer-Encoding: chunked\r\n" + HOST + b"\r\n0\r\n\r\n",
    ),
    "a space before the colon": (400, b"GET /a HTTP/1.1\r\nX-A : 1\r\n" + HOST + b"\r\n"),
    "a folded header": (400, b"GET /a HTTP/1.1\r\nX-A: 1\r\n 2\r\n" + HOST + b"\r\n"),
    "a carriage return in a value": (400, b"GET /a HTTP/1.1\r\nX-A: 1\rX-B: 2\r\n\r\n"),
    "a carriage return in an upgrade": (
        400,
        b"POST /a HTTP/1.1\r\nUpgrade: a\rContent-Length: 1\r\n" + HOST + b"\r\n",
    ),
    "lines that end in a line feed alone": (400, b"GET /a HTTP/1.1\nHost: localhost\n\n"),
    "a chunk size of 0x3": (400, _CHUNKED + b"0x3\r\nabc\r\n0\r\n\r\n"),
    "a chunk longer than it says": (400, _CHUNKED + b"2\r\nabc\r\n0\r\n\r\n"),
    "no path": (400, b"CONNECT example.org:443 HTTP/1.1\r\n" + HOST + b"\r\n"),
    "TLS": (400, b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"),
    "HTTP/2": (505, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"),
    "HTTP/0.9": (505, b"GET /a\r\n\r\n"),
    "a head of 200 kB": (431, b"GET /a HTTP/1.1\r\n" + HOST + (b"X-A: " + b"y" * 2000 + b"\r\n") * 100),
    "a line without an end": (431, b"GET /a HTTP/1.1\r\nX-A: " + b"y" * 200_000),
    "a long URL": (431, b"GET /" + b"a" * 9000 + b" HTTP/1.1\r\n" + HOST + b"\r\n"),
    "a long body": (
        413,
        b"POST /a HTTP/1.1\r\nContent-Length: %d\r\n" % (limits.MAX_REQUEST_BODY_BYTES + 1)
        + HOST
        + b"\r\n",
    ),
    "a long line between chunks": (400, _CHUNKED + b"1;" + b"a" * 200_000),
    "a long body in chunks": (413, _CHUNKED + (b"1000\r\n" + b" " * 4096 + b"\r\n") * 17),
}  # fmt: skip


@pytest.fixture(scope="module", params=["HTTP", "HTTPS"])
def tls(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> TLSContexts | None:
    """Run each test without and with TLS."""
    if request.param == "HTTP":
        return None
    return TLSContexts.in_folder(tmp_path_factory.mktemp("tls"))


@pytest.mark.parametrize("name", _WELL_FORMED)
async def test_a_well_formed_request_reaches_the_application_as_it_was_sent(
    name: str, tls: TLSContexts | None, tmp_path: Path, autojump_clock
) -> None:
    pieces, expected = _WELL_FORMED[name]

    answers = await ask(pieces, tmp_path, tls=tls)

    assert expected == [a.echoed["request"] + a.echoed["body"] for a in answers]


@pytest.mark.parametrize("name", _REFUSED)
async def test_a_malformed_or_oversized_request_is_refused_and_ends_the_connection(
    name: str, tls: TLSContexts | None, tmp_path: Path, autojump_clock
) -> None:
    status, request = _REFUSED[name]

    [answer] = await ask([request, b"GET /2 HTTP/1.1\r\n" + HOST + b"\r\n"], tmp_path, tls=tls)

    assert status == answer.status, answer.body
    assert "close" == answer.headers["connection"]
    assert "not-done" == answer.echoed["outcome"]


async def test_trailer_is_not_treated_as_a_header(tmp_path: Path, autojump_clock) -> None:
    [answer] = await ask([_CHUNKED + b"0\r\nHost: evil\r\nX-A: 1\r\n\r\n"], tmp_path)

    assert {"transfer-encoding": "chunked", "host": "localhost"} == answer.echoed["headers"]


async def test_host_in_an_absolute_url_replaces_the_host_header(
    tmp_path: Path, autojump_clock
) -> None:
    [answer] = await ask([b"GET http://evil:1/a HTTP/1.1\r\n" + HOST + b"\r\n"], tmp_path)

    assert {"host": "evil:1"} == answer.echoed["headers"]
