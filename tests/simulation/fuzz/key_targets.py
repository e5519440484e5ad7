"""Private keys of each type, without the JSON and base64 around them, which hide most changes."""

from functools import cache

from keys import Identity
from keys.identity import _identity_of_protobuf
from raft_over_libp2p.host.key_pair import key_pair_of
from tests.simulation.fuzz.target import Target
from tests.support.other_key_types import go_identity, rsa_identity, secp256k1_identity


class _Refused(Exception):
    """The decoder described an error."""


def private_key(data: bytes) -> None:
    identity = _identity_of_protobuf(data)
    if isinstance(identity, str):
        raise _Refused(identity)
    assert identity.public_key == key_pair_of(identity).public_key.to_bytes()


@cache
def _keys() -> list[bytes]:
    identities = (Identity(bytes(32)), rsa_identity(), secp256k1_identity(), go_identity("P-256"))
    return [identity.private_key_protobuf() for identity in identities]


TARGETS = (Target("private-key", private_key, _keys, (_Refused,)),)
