"""The ways to an IPFS daemon: TCP, TLS and a Unix socket."""

import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from node.errors import IPFSUnavailable
from node.ipfs.daemon import IPFSDaemon
from tests.support.kubo.client import CONFIG
from tests.support.node.certificates import REFUSALS, TLSContexts, from_private_authority
from tests.support.node.short_folder import short_folder

__all__ = ["short_folder"]

ANSWER = b'HTTP/1.1 200 OK\r\nContent-Length: 29\r\n\r\n{"RepoSize":1,"StorageMax":2}'


@asynccontextmanager
async def serving(bound: socket.socket, tls: ssl.SSLContext | None) -> AsyncIterator[list[bytes]]:
    """Answer at ``bound``, and yield a list with the bytes that arrived on each connection."""
    received: list[bytes] = []

    async def serve(plain: trio.SocketStream) -> None:
        stream = trio.SSLStream(plain, tls, server_side=True) if tls else plain
        received.append(b"")
        try:
            async for data in stream:
                received[-1] += data
                if data.endswith(b"\r\n\r\n") or data[0] == 0x16:  # 0x16 begins TLS.
                    await stream.send_all(ANSWER)
        except trio.BrokenResourceError:
            plain.socket.close()

    async with trio.open_nursery() as nursery:
        listener = trio.SocketListener(trio.socket.from_stdlib_socket(bound))
        await nursery.start(trio.serve_listeners, serve, [listener])
        yield received
        nursery.cancel_scope.cancel()


async def ask_twice(address: str) -> None:
    async with IPFSDaemon.open(replace(CONFIG, node_multiaddr=address)) as ipfs:
        assert [2, 2] == [(await ipfs.repo_stat()).max_bytes for _ in range(2)]


async def test_daemon_is_reached_at_a_unix_socket(short_folder: Path) -> None:
    path = short_folder / "kubo é.sock"
    with pytest.raises(IPFSUnavailable, match=f"answers at the socket {path}; .*node_multiaddress"):
        await ask_twice(f"/unix{path}")

    async with serving(socket.create_server(str(path), family=socket.AF_UNIX), None) as received:
        await ask_twice(f"/unix{path}")

    assert [2] == [data.count(b"Host: localhost\r\n") for data in received]


@pytest.mark.parametrize(
    ("suffix", "has_tls"), [("/http", False), ("/https", True), ("/tls/http", True)]
)
async def test_suffix_chooses_the_protocol_and_the_connection_is_kept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, suffix: str, *, has_tls: bool
) -> None:
    tls, bound = TLSContexts.in_folder(tmp_path), socket.create_server(("127.0.0.1", 0))
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "cert.pem"))
    port = bound.getsockname()[1]

    async with serving(bound, tls.server if has_tls else None) as received:
        await ask_twice(f"/ip4/127.0.0.1/tcp/{port}{suffix}")

    assert [2] == [data.count(b"Host: 127.0.0.1:%d\r\n" % port) for data in received]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "problem"),
    [
        ("unknown authority", r"is refused \(self.signed certificate\).*SSL_CERT_FILE"),
        ("other name", r"is refused \(Hostname mismatch"),
        ("no TLS", "remove /https or /tls from ipfs_connector"),
    ],
)
async def test_no_request_is_sent_without_a_valid_certificate(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fault: str, problem: str
) -> None:
    tls, bound = TLSContexts.in_folder(tmp_path), socket.create_server(("127.0.0.1", 0))
    if fault != "unknown authority":
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "cert.pem"))
    suffix = "tls/sni/other.test/http" if fault == "other name" else "https"

    async with serving(bound, None if fault == "no TLS" else tls.server) as received:
        with pytest.raises(IPFSUnavailable, match=problem):
            await ask_twice(f"/ip4/127.0.0.1/tcp/{bound.getsockname()[1]}/{suffix}")

    assert [False] == [b"POST" in data for data in received]


@pytest.mark.parametrize("fault", ["", *REFUSALS])
async def test_private_authority_is_accepted_and_its_certificates_are_checked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "authority.pem"))
    bound = socket.create_server(("127.0.0.1", 0))

    async with serving(bound, from_private_authority(tmp_path, fault)):
        with pytest.raises(IPFSUnavailable, match=REFUSALS[fault]) if fault else nullcontext():
            await ask_twice(f"/ip4/127.0.0.1/tcp/{bound.getsockname()[1]}/https")
