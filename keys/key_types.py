"""The types of libp2p keys, and how their messages are written (libp2p's peer-id spec).

A ``PrivateKey`` and a ``PublicKey`` are both a protobuf message of a type and data:

=========  ==================  ======================
Type       Private data        Public data
=========  ==================  ======================
Ed25519    seed, public key    32 bytes
RSA        PKCS #1 in DER      PKIX in DER
secp256k1  32 bytes            a compressed point
=========  ==================  ======================

Importing cryptography takes 25 ms, and most commands need no key. So each function imports it itself.
"""

from __future__ import annotations

import hashlib
from enum import IntEnum
from typing import Final

from keys.peer_id import PeerID

SEED_BYTES: Final = 32

_RSA_BITS: Final = range(2048, 4096 + 1)
"""The supported sizes of an RSA key. Go refuses smaller keys, and py-libp2p refuses larger ones."""
_MAX_RSA_BYTES: Final = 2500
"""Maximum size of an encoded RSA key, because checking a large key takes seconds.

A key of 4096 bits takes at most 2351 bytes.
"""
_SECP256K1_BYTES: Final = 32
_MAX_INLINE_KEY_BYTES: Final = 42
"""Largest ``PublicKey`` message that a peer ID contains as it is. A larger message is hashed."""
_VARINT_LIMIT: Final = 0x80


class KeyType(IntEnum):
    """The types of keys that a peer can have, with their numbers in libp2p's messages."""

    RSA = 0
    ED25519 = 1
    SECP256K1 = 2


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
        name = {3: "ECDSA"}.get(message[1], f"unknown ({message[1]})")
        return f"is of type {name}; only Ed25519, RSA and secp256k1 keys are supported"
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


def rsa_public_data(data: bytes) -> bytes | str:
    """Return the public data of a private RSA key, or a description of the error."""
    from cryptography.exceptions import UnsupportedAlgorithm
    from cryptography.hazmat.primitives import serialization
    from cryptography.hazmat.primitives.asymmetric.rsa import RSAPrivateKey

    supported = f"RSA keys of {_RSA_BITS[0]} to {_RSA_BITS[-1]} bits are supported"
    if len(data) > _MAX_RSA_BYTES:
        return f"is too large; only {supported}"
    try:
        key = serialization.load_der_private_key(data, password=None)
    except (ValueError, TypeError, UnsupportedAlgorithm):
        key = None
    if not isinstance(key, RSAPrivateKey):
        return "is a malformed RSA key"
    if key.key_size not in _RSA_BITS:
        return f"has {key.key_size} bits; only {supported}"
    return key.public_key().public_bytes(
        serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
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
