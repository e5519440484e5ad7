"""Single HTTP requests, with little processor time: the client shares the cores with the peers."""

import socket
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Final
from urllib.parse import quote_plus

from benchmarks.validity import InvalidRun

FORM: Final = {"Content-Type": "multipart/form-data; boundary=a-boundary"}
_PART: Final = (
    b'--a-boundary\r\nContent-Disposition: form-data; name="file"; filename="%b"\r\n'
    b"Content-Type: application/%b\r\n\r\n"
)
_END: Final = b"--a-boundary--\r\n"
_READ_BYTES: Final = 1 << 18


def streamed_form(files: Iterable[Iterable[bytes]]) -> Iterator[bytes]:
    """Yield a body for the headers ``FORM``. Each file is given in pieces, and named by its number."""
    for number, pieces in enumerate(files):
        yield _PART % (b"%d" % number, b"octet-stream")
        yield from pieces
        yield b"\r\n"
    yield _END


def form_of(files: Iterable[bytes]) -> bytes:
    return b"".join(streamed_form([file] for file in files))


def form_of_tree(entries: Mapping[str, bytes | None]) -> bytes:
    """Return a body with files by their paths. None is a folder, and must precede its entries."""
    parts = (
        _PART % (quote_plus(path).encode(), b"x-directory" if file is None else b"octet-stream")
        + (file or b"")
        for path, file in entries.items()
    )
    return b"\r\n".join([*parts, _END])


def port_of(address: str) -> int:
    """Return the port at the end of a URL or a multiaddr."""
    return int(address.replace(":", "/").rpartition("/")[2])


def stream(
    port: int | Path,
    request: str,
    body: bytes | Iterable[bytes] | None = None,
    headers: Mapping[str, str] | None = None,
    *,
    limit_s: float = 60,
) -> Iterator[bytes]:
    """Send ``request``, such as ``GET /id``, on a new connection. Yield the body of the response.

    ``port`` is a TCP port on loopback, or the path of a Unix socket.

    Raises:
        InvalidRun: the request failed, or took longer than ``limit_s``.

    """
    method, path = request.split()
    deadline = time.monotonic() + limit_s
    try:
        tcp_port = port if isinstance(port, int) else None
        with closing(HTTPConnection("127.0.0.1", tcp_port, timeout=limit_s)) as connection:
            if isinstance(port, Path):
                connection.sock = socket.socket(socket.AF_UNIX)
                connection.sock.settimeout(limit_s)
                connection.sock.connect(str(port))
            connection.request(method, path, body, headers or {})
            response = connection.getresponse()
            if response.status not in {200, 204}:
                raise InvalidRun(
                    f"{request[:200]}: status {response.status}: {response.read(300)!r}"
                )
            while chunk := response.read(_READ_BYTES):
                if time.monotonic() > deadline:
                    raise InvalidRun(f"{request}: no complete answer in {limit_s:g} s")
                yield chunk
    except (OSError, HTTPException) as error:
        raise InvalidRun(f"{request}: {error!r}") from error


def call(
    port: int | Path,
    request: str,
    body: bytes | Iterable[bytes] | None = None,
    headers: Mapping[str, str] | None = None,
    *,
    limit_s: float = 60,
) -> bytes:
    """Return the whole body that :func:`stream` yields."""
    return b"".join(stream(port, request, body, headers, limit_s=limit_s))


def count_in(chunks: Iterator[bytes], texts: Sequence[bytes]) -> list[int]:
    """Return how often each of ``texts`` occurs, also across the ends of chunks."""
    counts, tails = [0] * len(texts), [b""] * len(texts)
    for chunk in chunks:
        for place, text in enumerate(texts):
            data = tails[place] + chunk
            counts[place] += data.count(text)
            tails[place] = data[max(0, len(data) - len(text) + 1) :]
    return counts
