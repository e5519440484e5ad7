"""Gives py-libp2p the key of an ``Identity``, and lets it verify every kind of key that Go accepts."""

from typing import cast

import libp2p.crypto.rsa
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import load_der_private_key, load_der_public_key
from libp2p.crypto import keys, serialization
from libp2p.crypto.ed25519 import create_new_key_pair

from keys.identity import Identity
from keys.key_types import RSA_BITS, KeyType


def key_pair_of(identity: Identity) -> keys.KeyPair:
    """Return the keys of ``identity``, with which py-libp2p signs.

    Every host calls this function before its first handshake, so it also prepares py-libp2p for
    the keys of other peers.
    """
    _accept_all_keys_of_go()
    # py-libp2p cannot read Go's encoding of an Ed25519 key.
    if identity.key_type is KeyType.ED25519:
        return create_new_key_pair(identity.reveal_seed())
    private_key = (
        serialization.deserialize_private_key(identity.private_key_protobuf())
        if identity.key_type is KeyType.SECP256K1
        else _DERPrivateKey(identity)
    )
    return keys.KeyPair(private_key, private_key.get_public_key())


def _accept_all_keys_of_go() -> None:
    """Let py-libp2p read ECDSA keys, and RSA keys above 4096 bits.

    Its handshakes take no key reader as an argument, so this changes the package for the whole process.
    Keys that it accepted before are read as before.
    """
    readers = serialization.key_type_to_public_key_deserializer
    readers.setdefault(keys.KeyType.ECDSA.value, _ECDSAPublicKey)
    libp2p.crypto.rsa.MAX_RSA_KEY_SIZE = max(libp2p.crypto.rsa.MAX_RSA_KEY_SIZE, RSA_BITS[-1])


class _ECDSAPublicKey(keys.PublicKey):
    """Verifies signatures as Go does, with SHA-256 on every curve."""

    def __init__(self, data: bytes) -> None:
        key = load_der_public_key(data)
        if not isinstance(key, ec.EllipticCurvePublicKey):
            raise ValueError("the data is not an ECDSA key")  # noqa: TRY004 - it came from a peer
        self._data, self._key = data, key

    def to_bytes(self) -> bytes:
        return self._data

    def get_type(self) -> keys.KeyType:
        return keys.KeyType.ECDSA

    def verify(self, data: bytes, signature: bytes) -> bool:
        try:
            self._key.verify(signature, data, ec.ECDSA(SHA256()))
        except InvalidSignature:
            return False
        return True


class _DERPrivateKey(keys.PrivateKey):
    """An RSA or ECDSA key that signs with OpenSSL.

    py-libp2p has no ECDSA key, and blocks the event loop while it validates a large RSA key.
    """

    def __init__(self, identity: Identity) -> None:
        self._type = keys.KeyType(identity.key_type)
        self._public_data = identity.public_key
        self._data = self.deserialize_from_protobuf(identity.private_key_protobuf()).data
        # ``Identity`` has checked the key. OpenSSL's own check takes seconds for a large one.
        key = load_der_private_key(self._data, None, unsafe_skip_rsa_key_validation=True)
        self._key = cast("rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey", key)

    def to_bytes(self) -> bytes:
        return self._data

    def get_type(self) -> keys.KeyType:
        return self._type

    def get_public_key(self) -> keys.PublicKey:
        read = serialization.key_type_to_public_key_deserializer[self._type.value]
        return read(self._public_data)

    def sign(self, data: bytes) -> bytes:
        if isinstance(self._key, rsa.RSAPrivateKey):
            return self._key.sign(data, padding.PKCS1v15(), SHA256())
        return self._key.sign(data, ec.ECDSA(SHA256()))
