"""The types of libp2p keys, and how their messages are written (libp2p's peer-id spec).

A ``PrivateKey`` and a ``PublicKey`` are both a protobuf message of a type and data:

=========  ==================  ======================
Type       Private data        Public data
=========  ==================  ======================
Ed25519    seed, public key    32 bytes
RSA        PKCS #1 in DER      PKIX in DER
secp256k1  32 bytes            a compressed point
ECDSA      SEC 1 in DER        PKIX in DER
=========  ==================  ======================

Importing cryptography takes 25 ms, and most commands need no key. So each function imports it itself.
"""

from __future__ import annotations

import hashlib
from enum import IntEnum
from typing import TYPE_CHECKING, Final

from keys.peer_id import PeerID

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.rsa import RSAPrivateNumbers

SEED_BYTES: Final = 32

RSA_BITS: Final = range(2048, 8192 + 1)
"""The sizes of an RSA key that Go accepts."""
_MAX_RSA_EXPONENT: Final = 2**31 - 1
"""The largest public exponent that Go accepts."""
_MAX_DER_BYTES: Final = 4800
"""Maximum size of an encoded private key. An RSA key of 8192 bits takes less than 4700 bytes."""
_ECDSA_CURVES: Final = frozenset({"secp224r1", "secp256r1", "secp384r1", "secp521r1"})
"""The curves that Go knows."""
_SECP256K1_BYTES: Final = 32
_MAX_INLINE_KEY_BYTES: Final = 42
"""Largest ``PublicKey`` message that a peer ID contains as it is. A larger message is hashed."""
_VARINT_LIMIT: Final = 0x80


class KeyType(IntEnum):
    """The types of keys that a peer can have, with their numbers in libp2p's messages."""

    RSA = 0
    ED25519 = 1
    SECP256K1 = 2
    ECDSA = 3


def key_message(key_type: KeyType, data: bytes) -> bytes:
    """Return the ``PrivateKey`` or ``PublicKey`` message with ``data``."""
    message, length = bytearray([0x08, key_type, 0x12]), len(data)
    while length >= _VARINT_LIMIT:
        length, low = divmod(length, _VARINT_LIMIT)
        message.append(_VARINT_LIMIT | low)
    return bytes([*message, length]) + data


def split_private_key(message: bytes) -> tuple[KeyType, bytes] | str:
    """Return the type and the data of a ``PrivateKey`` message, or a description of the error."""
    if not (message.startswith(b"\x08") and message[3:]):
        return "is not a libp2p private key"
    if message[1] not in set(KeyType):
        return f"is of the unknown type {message[1]}"
    key_type = KeyType(message[1])
    for data in (message[4:], message[5:]):  # The length takes one or two bytes.
        if key_message(key_type, data) == message:
            return key_type, data
    return "is a truncated or too long libp2p private key"


def peer_id_of(key_type: KeyType, public_data: bytes) -> PeerID:
    """Return the ID of the peer with this public key."""
    message = key_message(key_type, public_data)
    if len(message) <= _MAX_INLINE_KEY_BYTES:
        return PeerID(bytes([0x00, len(message)]) + message)
    return PeerID(b"\x12\x20" + hashlib.sha256(message).digest())


def ed25519_public_data(seed: bytes) -> bytes:
    """Return the public key of an Ed25519 seed."""
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    return Ed25519PrivateKey.from_private_bytes(seed).public_key().public_bytes_raw()


def der_public_data(key_type: KeyType, data: bytes) -> bytes | str:
    """Return the public data of a private RSA or ECDSA key, or a description of the error."""
    from cryptography.exceptions import UnsupportedAlgorithm
    from cryptography.hazmat.primitives import serialization
    from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey
    from cryptography.hazmat.primitives.asymmetric.rsa import RSAPrivateKey

    supported = f"RSA keys of {RSA_BITS[0]} to {RSA_BITS[-1]} bits are supported"
    if len(data) > _MAX_DER_BYTES:
        return f"is too large; only {supported}"
    try:
        key = serialization.load_der_private_key(data, None, unsafe_skip_rsa_key_validation=True)
    except ValueError, TypeError, UnsupportedAlgorithm:
        key = None
    if key_type is KeyType.RSA and isinstance(key, RSAPrivateKey):
        if key.key_size not in RSA_BITS:
            return f"has {key.key_size} bits; only {supported}"
        if not _is_consistent(key.private_numbers()):
            return "is a malformed RSA key"
    elif key_type is KeyType.ECDSA and isinstance(key, EllipticCurvePrivateKey):
        if key.curve.name not in _ECDSA_CURVES:
            return f"uses the curve {key.curve.name}, which Go peers do not know"
    else:
        return f"is a malformed {key_type.name} key"
    return key.public_key().public_bytes(
        serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    )


def _is_consistent(key: RSAPrivateNumbers) -> bool:
    """Tell whether the numbers of an RSA key fit each other.

    Like Go, this does not test that the factors are prime. OpenSSL's test takes seconds for a large key.
    """
    e, n = key.public_numbers.e, key.public_numbers.n
    return (
        1 < e <= _MAX_RSA_EXPONENT
        and key.p * key.q == n
        and all(
            factor > 1
            and factor % 2
            and part == key.d % (factor - 1)
            and part * e % (factor - 1) == 1
            for factor, part in ((key.p, key.dmp1), (key.q, key.dmq1))
        )
        and key.iqmp < key.p
        and key.iqmp * key.q % key.p == 1
    )


def secp256k1_public_data(data: bytes) -> bytes | str:
    """Return the public data of a private secp256k1 key, or a description of the error."""
    from cryptography.hazmat.primitives.asymmetric import ec
    from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

    if len(data) != _SECP256K1_BYTES:
        return f"has {len(data)} bytes of key data, expected {_SECP256K1_BYTES} for secp256k1"
    try:
        key = ec.derive_private_key(int.from_bytes(data, "big"), ec.SECP256K1())
    except ValueError:
        return "is a malformed secp256k1 key"
    return key.public_key().public_bytes(Encoding.X962, PublicFormat.CompressedPoint)
