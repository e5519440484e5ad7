"""Encrypts and decrypts connections after py-libp2p's Noise or TLS handshake.

py-libp2p does the handshake, which authenticates the peer. Its sessions are slow afterwards: Noise
receives the two length bytes and then the record, each through six coroutines, and TLS receives
4096 bytes at a time. The sessions here receive all available bytes at once, decrypt every whole
record in them, and send all records of a write together.

One task reads a session and one writes to it. Cancel a ``write`` only when the connection ends: it
may leave half a record on the wire.
"""

import ssl
import struct
from datetime import UTC, datetime, timedelta
from itertools import count
from typing import Any, Final, Protocol, cast, runtime_checkable

from cryptography import x509
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305
from libp2p.abc import IRawConnection, ISecureConn
from libp2p.connection_types import ConnectionType
from libp2p.crypto.keys import KeyPair
from libp2p.io.abc import ReadWriteCloser
from libp2p.io.exceptions import ConnectionClosedError, DecryptionFailedException
from libp2p.peer.id import ID
from libp2p.security.base_session import BaseSession
from libp2p.security.noise.transport import Transport as NoiseTransport
from libp2p.security.secure_session import SecureSession
from libp2p.security.tls.transport import IdentityConfig, TLSTransport
from multiaddr import Multiaddr

_READ_BYTES: Final = 256 * 1024
_LENGTH_BYTES: Final = 2
_MAX_NOISE_PLAINTEXT_BYTES: Final = 65535 - 16
_NONCE: Final = struct.Struct("<4xQ")


@runtime_checkable
class DirectWriter(Protocol):
    """A connection that can be written to without a switch to another task."""

    def write_nowait(self, data: bytes) -> bool:
        """Take all of ``data``, and return whether it was sent. Do not call this during a ``write``.

        After False, call ``write``, with or without further data, to send the rest.
        """
        ...


class Layer(ReadWriteCloser):
    """A connection that is carried by the connection ``_inner``, and ends with it."""

    _inner: ReadWriteCloser

    async def close(self) -> None:
        await self._inner.close()

    def get_remote_address(self) -> tuple[str, int] | None:
        return self._inner.get_remote_address()


class _RecordSession(Layer, BaseSession):
    """The common part of both sessions: the peers, and decrypted bytes that were not read yet."""

    negotiated_security_protocol: str | None = None

    def __init__(self, handshaken: SecureSession, raw: IRawConnection) -> None:
        super().__init__(
            local_peer=handshaken.local_peer,
            local_private_key=handshaken.local_private_key,
            remote_peer=handshaken.remote_peer,
            remote_permanent_pubkey=handshaken.remote_permanent_pubkey,
            is_initiator=handshaken.is_initiator,
        )
        self._inner: IRawConnection = raw
        self._direct: DirectWriter = cast("Any", raw).stream
        self._plaintext = b""

    async def write(self, data: bytes) -> None:
        await self._inner.write(self._encrypt(data))

    def write_nowait(self, data: bytes) -> bool:
        return self._direct.write_nowait(self._encrypt(data))

    async def read(self, n: int | None = None) -> bytes:
        """Return at most ``n`` bytes (None: all available), or nothing at the end."""
        if n == 0:
            return b""
        if not self._plaintext:
            self._plaintext = await self._receive()
        if n is None or n >= len(self._plaintext):
            data, self._plaintext = self._plaintext, b""
        else:
            data, self._plaintext = self._plaintext[:n], self._plaintext[n:]
        return data

    def get_transport_addresses(self) -> list[Multiaddr]:
        return self._inner.get_transport_addresses()

    def get_connection_type(self) -> ConnectionType:
        return self._inner.get_connection_type()

    def _encrypt(self, data: bytes) -> bytes:
        """Return the records for ``data``; none if it is empty."""
        raise NotImplementedError

    async def _receive(self) -> bytes:
        """Return the next decrypted bytes, at least one, or nothing at the end."""
        raise NotImplementedError


class NoiseRecords(_RecordSession):
    """Noise transport messages: two bytes of length, then ciphertext (libp2p Noise specification)."""

    def __init__(self, handshaken: SecureSession) -> None:
        """Take over ``handshaken``, a session of py-libp2p from which nothing was read yet."""
        # py-libp2p has no public access to these.
        packets = cast("Any", handshaken.conn)
        super().__init__(handshaken, packets.read_writer.read_write_closer)
        # The Noise library would add five calls to each record. It must not use these keys again,
        # because it would repeat a nonce.
        noise = packets.noise_state.noise_protocol
        sending, receiving = noise.cipher_state_encrypt, noise.cipher_state_decrypt
        self._seal = ChaCha20Poly1305(sending.k).encrypt
        self._open = ChaCha20Poly1305(receiving.k).decrypt
        self._sent_nonces = map(_NONCE.pack, count(sending.n))
        self._received_nonces = map(_NONCE.pack, count(receiving.n))
        self._received = bytearray()

    def _encrypt(self, data: bytes) -> bytes:
        records = []
        for start in range(0, len(data), _MAX_NOISE_PLAINTEXT_BYTES):
            piece = data[start : start + _MAX_NOISE_PLAINTEXT_BYTES]
            record = self._seal(next(self._sent_nonces), piece, None)
            records += [len(record).to_bytes(_LENGTH_BYTES, "big"), record]
        return b"".join(records)

    async def _receive(self) -> bytes:
        received = self._received
        while True:
            data = await self._inner.read(_READ_BYTES)
            if not data:
                if received:
                    raise ConnectionClosedError("closed inside a Noise message", transport="tcp")
                return b""
            received += data
            plaintext = self._decrypt(received)
            if plaintext:
                return plaintext

    def _decrypt(self, received: bytearray) -> bytes:
        """Remove every whole record from ``received`` and return their plaintext."""
        pieces = []
        position = 0
        while len(received) - position >= _LENGTH_BYTES:
            start = position + _LENGTH_BYTES
            end = start + int.from_bytes(received[position:start], "big")
            if end > len(received):
                break
            try:
                pieces.append(self._open(next(self._received_nonces), received[start:end], None))
            except InvalidTag as error:
                raise DecryptionFailedException("a Noise message cannot be decrypted") from error
            position = end
        if position:
            del received[:position]
        return pieces[0] if len(pieces) == 1 else b"".join(pieces)


class TLSRecords(_RecordSession):
    """TLS 1.3 through the two memory buffers that py-libp2p set up."""

    def __init__(self, handshaken: SecureSession) -> None:
        """Take over ``handshaken``, a session of py-libp2p from which nothing was read yet."""
        # py-libp2p has no public access to these.
        stream = cast("Any", handshaken.conn).stream_writer
        super().__init__(handshaken, stream.raw_connection)
        self._tls: ssl.SSLObject = stream._ssl_socket  # noqa: SLF001
        self._incoming: ssl.MemoryBIO = stream._in_bio  # noqa: SLF001
        self._outgoing: ssl.MemoryBIO = stream._out_bio  # noqa: SLF001
        self._plaintext = bytes(stream._read_buffer)  # noqa: SLF001

    def _encrypt(self, data: bytes) -> bytes:
        left = memoryview(data)
        while left:
            left = left[self._tls.write(left) :]
        return self._outgoing.read()

    async def _receive(self) -> bytes:
        while True:
            plaintext = self._decrypt()
            if plaintext is not None:
                return plaintext
            data = await self._inner.read(_READ_BYTES)
            if not data:
                return b""
            self._incoming.write(data)

    def _decrypt(self) -> bytes | None:
        """Return the plaintext of the whole records, nothing at the end, or None if there is none."""
        pieces = []
        try:
            while piece := self._tls.read(_READ_BYTES):
                pieces.append(piece)
        except ssl.SSLWantReadError:
            if not pieces:
                return None
        except ssl.SSLZeroReturnError:
            pass
        except ssl.SSLError as error:
            raise DecryptionFailedException(f"a TLS record cannot be decrypted: {error}") from error
        return b"".join(pieces)


class NoiseSecurity(NoiseTransport):
    """py-libp2p's Noise handshake, followed by :class:`NoiseRecords`."""

    async def secure_inbound(self, conn: IRawConnection) -> ISecureConn:
        return NoiseRecords(_session(await super().secure_inbound(conn)))

    async def secure_outbound(self, conn: IRawConnection, peer_id: ID) -> ISecureConn:
        return NoiseRecords(_session(await super().secure_outbound(conn, peer_id)))


class TLSSecurity(TLSTransport):
    """py-libp2p's TLS handshake, followed by :class:`TLSRecords`."""

    def __init__(self, key_pair: KeyPair) -> None:
        super().__init__(key_pair, identity_config=IdentityConfig(_certificate_template()))

    async def secure_inbound(self, conn: IRawConnection) -> ISecureConn:
        return TLSRecords(_session(await super().secure_inbound(conn)))

    async def secure_outbound(self, conn: IRawConnection, peer_id: ID) -> ISecureConn:
        return TLSRecords(_session(await super().secure_outbound(conn, peer_id)))


def _certificate_template() -> x509.CertificateBuilder:
    """Return a template without extensions, so that libp2p's extension becomes the first, as in Go.

    js-libp2p reads only the first extension of a certificate. py-libp2p's template has two others there.
    """
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "libp2p")])
    now = datetime.now(UTC)
    return (
        x509.CertificateBuilder()
        .serial_number(x509.random_serial_number())
        .subject_name(name)
        .issuer_name(name)
        .not_valid_before(now - timedelta(hours=1))  # The peer's clock may be behind.
        .not_valid_after(now + timedelta(days=100 * 365))
    )


def _session(conn: ISecureConn) -> SecureSession:
    if not isinstance(conn, SecureSession):
        raise TypeError(f"py-libp2p's handshake returned a {type(conn).__name__}")
    return conn
