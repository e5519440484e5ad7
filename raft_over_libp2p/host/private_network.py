"""libp2p's private network: only peers with the same cluster secret can communicate.

It is the lowest layer on a TCP connection. Each side sends a random 24-byte nonce in clear, and
then all its bytes XORed with XSalsa20 under the 32-byte secret (go-libp2p ``p2p/net/pnet``). There
is no handshake and no integrity check: with a wrong secret the received bytes are noise.

While a cluster changes its secret, a peer has two: it accepts both, and dials with the new one first. The
first bytes of every connection are known, so they tell which secret the other peer uses.

py-libp2p's own ``psk`` uses an 8-byte nonce and cannot communicate with Go peers (upstream fault 6).
"""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Final, cast

from libp2p.io.abc import ReadWriteCloser
from libp2p.io.exceptions import ConnectionClosedError

from raft_over_libp2p.host.record_layer import DirectWriter
from raft_over_libp2p.host.xsalsa20 import KEY_BYTES, NONCE_BYTES, XSalsa20

_FIRST_BYTES: Final = b"\x13/multistream/1.0.0\n"
"""The first bytes that both sides of a libp2p connection over TCP send."""


class NotInThisNetwork(ConnectionClosedError):
    """The peer does not have the same cluster secret."""

    def __init__(self, evidence: str) -> None:
        """Name the ``evidence``."""
        super().__init__(
            f"the peer does not have the same cluster secret: {evidence}", transport="tcp"
        )


class PrivateConnection(ReadWriteCloser):
    """A connection in the private network; one task writes to it and one reads from it."""

    def __init__(
        self,
        inner: ReadWriteCloser,
        secret: bytes,
        random_bytes: Callable[[int], bytes] = os.urandom,
        *,
        previous_secret: bytes | None = None,
    ) -> None:
        """Wrap ``inner`` with the cluster's 32-byte ``secret``.

        With ``previous_secret``, the peer may use either secret, but it must write first.

        Raises:
            ValueError: a secret is not 32 bytes long.

        """
        self._secrets: tuple[bytes, ...] = (secret,)
        if previous_secret is not None:
            self._secrets = (secret, previous_secret)
        for each in self._secrets:
            if len(each) != KEY_BYTES:
                raise ValueError(f"a cluster secret has {KEY_BYTES} bytes, not {len(each)}")
        self._inner = inner
        self._random_bytes = random_bytes
        self._writing: XSalsa20 | None = None
        self._reading: XSalsa20 | None = None
        self._nonce = b""
        self._first = b""
        """The encrypted first bytes of a peer whose secret is not known yet."""
        self._unread = b""
        """Decrypted bytes that :meth:`read` returns next."""
        self._to_check = _FIRST_BYTES
        self._already_written = 0

    async def greet(self) -> None:
        """Exchange the first bytes, which :meth:`write` and :meth:`read` then leave out and repeat.

        Raises:
            ConnectionClosedError: the peer does not have the same secret, or the connection was lost.

        """
        await self.write(_FIRST_BYTES)
        received = b""
        while len(received) < len(_FIRST_BYTES):
            piece = await self.read(len(_FIRST_BYTES) - len(received))
            if not piece:
                raise NotInThisNetwork("it closed the connection at once")
            received += piece
        self._unread = received
        self._already_written = len(_FIRST_BYTES)

    async def write(self, data: bytes) -> None:
        if self._already_written:
            skipped = min(len(data), self._already_written)
            self._already_written -= skipped
            data = data[skipped:]
            if not data:
                return
        if self._writing is None:
            if len(self._secrets) > 1:
                await self._start_reading()
            nonce = self._random_bytes(NONCE_BYTES)
            self._writing = XSalsa20(self._secrets[0], nonce)
            await self._inner.write(nonce + self._writing.xor(data))
        else:
            await self._inner.write(self._writing.xor(data))

    def write_nowait(self, data: bytes) -> bool:
        """Like ``TCPConnection.write_nowait``. Use it only after the handshake."""
        cipher, inner = cast("XSalsa20", self._writing), cast("DirectWriter", self._inner)
        return inner.write_nowait(cipher.xor(data))

    async def read(self, n: int | None = None) -> bytes:
        """Return at most ``n`` bytes, or nothing at the end.

        Raises:
            NotInThisNetwork: the first bytes are not those that every libp2p peer sends. Without
                this check a wrong secret causes a time-out at best.
            ConnectionClosedError: the connection was lost.

        """
        cipher = self._reading or await self._start_reading()
        if self._unread:
            end = len(self._unread) if n is None else n
            data, self._unread = self._unread[:end], self._unread[end:]
        else:
            data = await self._inner.read(n)
            if not data:
                return b""
            data = cipher.xor(data)
        if self._to_check:
            expected = self._to_check[: len(data)]
            if not data.startswith(expected):
                raise NotInThisNetwork("its first bytes are noise")
            self._to_check = self._to_check[len(expected) :]
        return data

    async def close(self) -> None:
        await self._inner.close()

    def get_remote_address(self) -> tuple[str, int] | None:
        return self._inner.get_remote_address()

    async def _start_reading(self) -> XSalsa20:
        """Return the cipher of the peer's bytes. Of two secrets, keep the one that the peer uses.

        A peer with neither secret is treated like every peer with a wrong secret.
        """
        nonce = await self._read_nonce()
        if len(self._secrets) > 1:
            await self._read_first()
            used = [s for s in self._secrets if XSalsa20(s, nonce).xor(self._first) == _FIRST_BYTES]
            self._secrets = tuple(used) or self._secrets[:1]
        self._reading = XSalsa20(self._secrets[0], nonce)
        self._unread = self._reading.xor(self._first)
        return self._reading

    async def _read_nonce(self) -> bytes:
        # The nonce may arrive in pieces, and a read may be cancelled between them.
        while len(self._nonce) < NONCE_BYTES:
            piece = await self._inner.read(NONCE_BYTES - len(self._nonce))
            if not piece:
                raise NotInThisNetwork("it closed the connection at once")
            self._nonce += piece
            if self._nonce.startswith(_FIRST_BYTES):
                raise NotInThisNetwork("it uses no private network")
        return self._nonce

    async def _read_first(self) -> None:
        while len(self._first) < len(_FIRST_BYTES):
            piece = await self._inner.read(len(_FIRST_BYTES) - len(self._first))
            if not piece:
                raise NotInThisNetwork("it closed the connection at once")
            self._first += piece
