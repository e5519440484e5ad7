"""Gives py-libp2p the key of an ``Identity``."""

from __future__ import annotations

from libp2p.crypto.ed25519 import create_new_key_pair
from libp2p.crypto.keys import KeyPair
from libp2p.crypto.serialization import deserialize_private_key

from keys.identity import Identity
from keys.key_types import KeyType


def key_pair_of(identity: Identity) -> KeyPair:
    """Return the keys of ``identity``, with which py-libp2p signs."""
    # py-libp2p cannot read Go's encoding of an Ed25519 key.
    if identity.key_type is KeyType.ED25519:
        return create_new_key_pair(identity.reveal_seed())
    private_key = deserialize_private_key(identity.private_key_protobuf())
    return KeyPair(private_key, private_key.get_public_key())
