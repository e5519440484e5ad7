"""RSA and secp256k1 identities, compared with py-libp2p's encoding."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from libp2p.crypto.keys import PrivateKey
from libp2p.crypto.secp256k1 import Secp256k1PrivateKey

from keys import Identity, InvalidIdentity
from raft_over_libp2p.host.key_pair import key_pair_of
from tests.keys.other_types import identity_json, rsa_key


@pytest.mark.parametrize(("new_key", "prefix"), [(rsa_key, "Qm"), (Secp256k1PrivateKey.new, "16U")])
def test_identity_is_read_written_back_and_signs(
    new_key: Callable[[], PrivateKey], prefix: str
) -> None:
    key = new_key()
    text = identity_json(key)

    identity = Identity.from_json(text)

    assert str(identity.peer_id).startswith(prefix)
    assert text == identity.to_json()
    assert key.get_public_key().verify(b"data", key_pair_of(identity).private_key.sign(b"data"))
    with pytest.raises(InvalidIdentity, match="has no seed"):
        identity.reveal_seed()


def test_rsa_key_that_go_refuses_is_refused() -> None:
    with pytest.raises(InvalidIdentity, match="has 1024 bits; only RSA keys of 2048 to 4096"):
        Identity.from_json(identity_json(rsa_key(1024)))
