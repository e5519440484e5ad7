"""Identities with the key types that only Go peers create."""

import base64
import json
from functools import cache

from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from libp2p.crypto.keys import PrivateKey
from libp2p.crypto.rsa import RSAPrivateKey
from libp2p.crypto.secp256k1 import Secp256k1PrivateKey
from libp2p.peer.id import ID

from keys import Identity
from tests.support.paths import VECTORS

GO_KEYS: dict[str, dict[str, str]] = json.loads((VECTORS / "go_keys.json").read_text())
"""Keys for tests only, which go-libp2p 0.48 generated. Each has its signature of the text "data"."""


@cache
def go_identity(name: str) -> Identity:
    return Identity.from_json(json.dumps(GO_KEYS[name]))


def rsa_key(bits: int = 2048) -> RSAPrivateKey:
    made = rsa.generate_private_key(65537, bits)  # py-libp2p needs seconds to make one
    return RSAPrivateKey.from_bytes(
        made.private_bytes(Encoding.DER, PrivateFormat.TraditionalOpenSSL, NoEncryption())
    )


def identity_json(key: PrivateKey) -> str:
    """Return the file for ``key``. py-libp2p encodes the key and computes the peer ID."""
    peer_id = ID.from_pubkey(key.get_public_key()).to_base58()
    encoded = base64.b64encode(key.serialize()).decode()
    return json.dumps({"id": peer_id, "private_key": encoded}, indent=4)


def rsa_identity() -> Identity:
    return Identity.from_json(identity_json(rsa_key()))


def secp256k1_identity() -> Identity:
    return Identity.from_json(identity_json(Secp256k1PrivateKey.new()))
