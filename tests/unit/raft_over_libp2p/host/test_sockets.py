"""Reads of a socket that wait first."""

from __future__ import annotations

import socket
import struct

import pytest
import trio

from raft_over_libp2p.host.sockets import receive_some


async def test_receive_some_returns_the_data_and_then_the_end() -> None:
    ours, theirs = map(trio.SocketStream, trio.socket.socketpair())
    async with ours:
        await theirs.send_all(b"abc")
        await theirs.aclose()

        assert [b"ab", b"c", b""] == [await receive_some(ours, 2) for _ in range(3)]


async def test_receive_some_reports_a_reset_as_a_broken_stream() -> None:
    ours, theirs = map(trio.SocketStream, trio.socket.socketpair())
    async with ours:
        await ours.send_all(b"unread")
        theirs.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        await theirs.aclose()

        with pytest.raises(trio.BrokenResourceError):
            await receive_some(ours, 2)


async def test_receive_some_does_not_read_a_socket_that_was_closed_after_its_wait(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Another file may have the socket's number by then."""
    ours, theirs = map(trio.SocketStream, trio.socket.socketpair())
    monkeypatch.setattr(trio.lowlevel, "wait_readable", lambda _: ours.aclose())
    async with theirs:
        with pytest.raises(trio.ClosedResourceError):
            await receive_some(ours, 2)
