"""RSA, secp256k1 and ECDSA identities, compared with those of py-libp2p and go-libp2p."""

import base64
import json
from collections.abc import Callable

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from libp2p.crypto.keys import PrivateKey
from libp2p.crypto.secp256k1 import Secp256k1PrivateKey
from libp2p.crypto.serialization import deserialize_public_key

from keys import Identity, InvalidIdentity
from keys.key_types import KeyType, key_message
from raft_over_libp2p.host.key_pair import key_pair_of
from tests.support.other_key_types import GO_KEYS, go_identity, identity_json, rsa_key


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
    with pytest.raises(InvalidIdentity, match="has 1024 bits; only RSA keys of 2048 to 8192"):
        Identity.from_json(identity_json(rsa_key(1024)))


@pytest.mark.parametrize("name", GO_KEYS)
def test_key_of_go_has_its_peer_id_and_verifies_only_its_signatures(name: str) -> None:
    identity, of_go = go_identity(name), GO_KEYS[name]
    pair = key_pair_of(identity)
    public = deserialize_public_key(pair.public_key.serialize())

    assert {key: of_go[key] for key in ("id", "private_key")} == json.loads(identity.to_json())
    for signature in (base64.b64decode(of_go["signature_of_data"]), pair.private_key.sign(b"data")):
        assert public.verify(b"data", signature)
        assert not public.verify(b"other", signature)
        assert not public.verify(b"data", signature[:-1])


@pytest.mark.parametrize(
    ("key_type", "cause"),
    [(KeyType.ECDSA, "the curve secp256k1, which Go"), (KeyType.RSA, "a malformed RSA key")],
)
def test_elliptic_key_that_go_refuses_is_refused(key_type: KeyType, cause: str) -> None:
    key = ec.generate_private_key(ec.SECP256K1())
    data = key.private_bytes(Encoding.DER, PrivateFormat.TraditionalOpenSSL, NoEncryption())
    encoded = base64.b64encode(key_message(key_type, data)).decode()

    with pytest.raises(InvalidIdentity, match=cause):
        Identity.from_json(json.dumps({"id": "", "private_key": encoded}))


def test_rsa_key_with_any_damaged_number_is_refused() -> None:
    message = base64.b64decode(GO_KEYS["RSA-8192"]["private_key"])
    for position in range(100, len(message), 256):  # No private number is shorter than this step.
        damaged = bytearray(message)
        damaged[position] ^= 1
        text = json.dumps({"id": "", "private_key": base64.b64encode(damaged).decode()})

        with pytest.raises(InvalidIdentity, match="a malformed RSA key"):
            Identity.from_json(text)


def test_public_key_of_another_kind_is_not_read_as_an_ecdsa_key() -> None:
    rsa_data = key_pair_of(go_identity("RSA-8192")).public_key.to_bytes()

    with pytest.raises(ValueError, match="not an ECDSA key"):
        deserialize_public_key(key_message(KeyType.ECDSA, rsa_data))
