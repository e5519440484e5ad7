"""libp2p's private network: only peers with the same cluster secret can communicate.

It is the lowest layer on a TCP connection. Each side sends a random 24-byte nonce in clear, and
then all its bytes XORed with XSalsa20 under the 32-byte secret (go-libp2p ``p2p/net/pnet``). There
is no handshake and no integrity check: with a wrong secret the received bytes are noise.

While a cluster changes its secret, a peer has two: it accepts both, and dials with the new one first. The
first bytes of every connection are known, so they tell which secret the other peer uses.

py-libp2p's own ``psk`` uses an 8-byte nonce and cannot communicate with Go peers (upstream fault 6).
"""

import os
from collections.abc import Callable
from enum import Enum
from typing import Final, TypeAlias, cast

from libp2p.io.abc import ReadWriteCloser
from libp2p.io.exceptions import ConnectionClosedError

from raft_over_libp2p.host.record_layer import DirectWriter, Layer
from raft_over_libp2p.host.xsalsa20 import KEY_BYTES, NONCE_BYTES, XSalsa20

_FIRST_BYTES: Final = b"\x13/multistream/1.0.0\n"
"""The first bytes that both sides of a libp2p connection over TCP send."""


_TEXT: Final = frozenset(b"\t\r\n" + bytes(range(0x20, 0x7F)))
"""The bytes with which SSH, HTTP and SMTP begin. Less than one nonce in a billion has only these."""


class Mismatch(Enum):
    """How the other side's cluster secret differs from ours, as far as its first bytes show."""

    ANOTHER = "it does not have the same cluster secret, or it is no libp2p peer"
    NONE_THERE = (
        "it uses no private network, so it does not have the same cluster secret as this peer"
    )
    NONE_HERE = "it has a cluster secret and this peer has none, or it is no libp2p peer"


Verdict: TypeAlias = Callable[[Mismatch | None], None]
"""Is called when the first bytes show a mismatch, or with None when they show the same secret."""


class NotInThisNetwork(ConnectionClosedError):
    """The other side has not shown that it has the same cluster secret."""

    def __init__(self, evidence: Mismatch | str) -> None:
        """``evidence`` is the mismatch of the secrets, or a message if the cause is another or unknown."""
        text = evidence.value if isinstance(evidence, Mismatch) else evidence
        super().__init__(text, transport="tcp")


_CLOSED: Final = (
    "it closed the connection at once; it may be stopping, or lack the same cluster secret"
)
_OTHER_PROGRAM: Final = "a program that is no libp2p peer answers there"


def _refusal(mismatch: Mismatch, verdict: Verdict) -> NotInThisNetwork:
    verdict(mismatch)
    return NotInThisNetwork(mismatch)


class OpenConnection(Layer):
    """A connection of a peer without a secret. It notices if the other side has one."""

    def __init__(self, inner: ReadWriteCloser, verdict: Verdict) -> None:
        """Wrap ``inner``, and pass all bytes unchanged."""
        self._inner = inner
        self._verdict = verdict
        self._first = b""

    async def write(self, data: bytes) -> None:
        await self._inner.write(data)

    def write_nowait(self, data: bytes) -> bool:
        """Like ``TCPConnection.write_nowait``."""
        return cast("DirectWriter", self._inner).write_nowait(data)

    async def read(self, n: int | None = None) -> bytes:
        """Return at most ``n`` bytes. Raises ``NotInThisNetwork`` if the first ones are not libp2p's."""
        data = await self._inner.read(n)
        if self._first == _FIRST_BYTES or not data:
            return data
        self._first += data[:NONCE_BYTES]
        if self._first.startswith(_FIRST_BYTES):
            self._first = _FIRST_BYTES
            self._verdict(None)
        elif not _FIRST_BYTES.startswith(self._first):
            # libp2p reads single bytes at first, which do not tell a nonce from text.
            while len(self._first) < NONCE_BYTES:
                if not (piece := await self._inner.read(NONCE_BYTES)):
                    raise NotInThisNetwork(_OTHER_PROGRAM)
                self._first += piece
            if _TEXT.issuperset(self._first):
                raise NotInThisNetwork(_OTHER_PROGRAM)
            raise _refusal(Mismatch.NONE_HERE, self._verdict)
        return data


class PrivateConnection(Layer):
    """A connection in the private network; one task writes to it and one reads from it."""

    def __init__(
        self,
        inner: ReadWriteCloser,
        secret: bytes,
        random_bytes: Callable[[int], bytes] = os.urandom,
        *,
        previous_secret: bytes | None = None,
        verdict: Verdict = lambda _: None,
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
        self._verdict = verdict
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
                raise NotInThisNetwork(_CLOSED)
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
                raise _refusal(Mismatch.ANOTHER, self._verdict)
            self._to_check = self._to_check[len(expected) :]
            if not self._to_check:
                self._verdict(None)
        return data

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
                raise NotInThisNetwork(_CLOSED)
            self._nonce += piece
            if self._nonce.startswith(_FIRST_BYTES):
                raise _refusal(Mismatch.NONE_THERE, self._verdict)
        if _TEXT.issuperset(self._nonce):
            raise NotInThisNetwork(_OTHER_PROGRAM)
        return self._nonce

    async def _read_first(self) -> None:
        while len(self._first) < len(_FIRST_BYTES):
            piece = await self._inner.read(len(_FIRST_BYTES) - len(self._first))
            if not piece:
                raise NotInThisNetwork(_CLOSED)
            self._first += piece
