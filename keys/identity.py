"""A peer's private key, and IPFS Cluster's file for it (``identity.json``).

The file has the key in go-libp2p's format, which ``key_types`` describes. New identities have an
Ed25519 key. Those of Go peers may also have an RSA, a secp256k1 or an ECDSA key.

A traceback may show local variables. Functions that handle key material therefore return a
description of an error, and a caller without key material raises it.
"""

import base64
import hmac
import json
import os
import re
import secrets
import warnings
from pathlib import Path
from typing import Final, NoReturn

from keys.errors import InvalidIdentity, InvalidPeerID, UnsafeFile
from keys.key_types import (
    SEED_BYTES,
    KeyType,
    der_public_data,
    ed25519_public_data,
    key_message,
    peer_id_of,
    secp256k1_public_data,
    split_private_key,
)
from keys.peer_id import PeerID
from keys.private_file import create_private_file, read_private_file, take_group_rights

MAX_IDENTITY_FILE_BYTES: Final = 64 * 1024
"""Maximum size of the file. An identity takes 200 bytes; one with a large RSA key, below 16 KiB."""

_DATA_BYTES: Final = 64
"""Size of an Ed25519 private key's data, which is the seed followed by the public key."""
_OLD_DATA_BYTES: Final = 96
"""Until 2019 Go wrote the public key twice. It still accepts that."""


class Identity:
    """A private key and its peer ID. The constructor takes the seed of an Ed25519 key.

    Only :meth:`reveal_seed`, :meth:`private_key_protobuf`, :meth:`to_json` and :meth:`save` expose
    the key. No repr, pickle or traceback shows it.
    """

    __slots__ = ("_private_data", "_public_key", "key_type", "peer_id")
    _private_data: bytes
    _public_key: bytes
    key_type: KeyType
    peer_id: PeerID

    def __init__(self, seed: bytes) -> None:
        length = len(seed)
        if length == SEED_BYTES:
            public = ed25519_public_data(bytes(seed))
            self._set(KeyType.ED25519, bytes(seed) + public, public)
        del seed
        if length != SEED_BYTES:
            raise InvalidIdentity(f"an Ed25519 seed must have {SEED_BYTES} bytes, not {length}")

    def _set(self, key_type: KeyType, private_data: bytes, public_data: bytes) -> None:
        self.key_type, self._private_data, self._public_key = key_type, private_data, public_data
        self.peer_id = peer_id_of(key_type, public_data)

    @staticmethod
    def generate() -> Identity:
        """Return a new random identity."""
        return Identity(secrets.token_bytes(SEED_BYTES))

    @staticmethod
    def from_seed(seed: bytes) -> Identity:
        """Deprecated: use ``Identity(seed)``."""
        try:
            message = "Identity.from_seed is deprecated; use Identity(seed)"
            warnings.warn(message, DeprecationWarning, stacklevel=2)
            return Identity(seed)
        finally:
            del seed

    @staticmethod
    def from_json(text: str) -> Identity:
        """Return the identity in the text of an ``identity.json``.

        Raises:
            InvalidIdentity: the text is malformed, the key type is not supported, or the id does not
                match the key.

        """
        found = _identity_of_json(text)
        del text
        if isinstance(found, str):
            raise InvalidIdentity(found)
        return found

    @staticmethod
    def load(path: str | os.PathLike[str]) -> Identity:
        """Read an ``identity.json``.

        Raises:
            InvalidIdentity: other users can access the file, it is not a regular file, or it has
                no valid identity. The message shows the path.
            OSError: the file cannot be opened.

        """
        found = _identity_of_file(Path(path))
        if isinstance(found, str):
            raise InvalidIdentity(f"{os.fspath(path)}: {found}")
        return found

    @staticmethod
    def load_or_create(path: str | os.PathLike[str]) -> Identity:
        """Read an identity file, and create it first if it is missing. See :meth:`load`."""
        try:
            Path(path).stat()  # Since Python 3.14, Path.exists returns False after any error.
        except FileNotFoundError:
            Path(path).parent.mkdir(parents=True, exist_ok=True)
            Identity.generate().save(path)
        identity = Identity.load(path)
        take_group_rights(Path(path))
        return identity

    def save(self, path: str | os.PathLike[str]) -> None:
        """Write a new ``identity.json`` with mode 0600, and sync it to disk.

        Raises:
            FileExistsError: the file exists.
            OSError: the file cannot be written. Nothing of it remains.

        """
        create_private_file(Path(path), self.to_json())

    def to_json(self) -> str:
        """Return the text of ``identity.json``, byte for byte as ipfs-cluster-service writes it."""
        fields = {
            "id": str(self.peer_id),
            "private_key": base64.b64encode(self.private_key_protobuf()).decode("ascii"),
        }
        return json.dumps(fields, indent=4)

    def private_key_protobuf(self) -> bytes:
        """Return Go's ``PrivateKey`` message."""
        return key_message(self.key_type, self._private_data)

    def reveal_seed(self) -> bytes:
        """Return the 32 bytes of an Ed25519 private key. Other types raise ``InvalidIdentity``."""
        if self.key_type is not KeyType.ED25519:
            raise InvalidIdentity(f"{self.peer_id} has no Ed25519 key, so it has no seed")
        return self._private_data[:SEED_BYTES]

    @property
    def public_key(self) -> bytes:
        """The data of libp2p's ``PublicKey`` message: for Ed25519, the 32 raw bytes of the key."""
        return self._public_key

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Identity) and hmac.compare_digest(
            self.private_key_protobuf(), other.private_key_protobuf()
        )

    def __hash__(self) -> int:
        return hash(self.peer_id)

    def __repr__(self) -> str:
        # A traceback may show an identity whose seed was rejected. It has no peer ID.
        return f"Identity({getattr(self, 'peer_id', 'invalid')})"

    def __getstate__(self) -> NoReturn:
        raise TypeError("an Identity cannot be pickled or copied")

    def __reduce__(self) -> NoReturn:
        raise TypeError("an Identity cannot be pickled or copied")


def _identity_of_file(path: Path) -> Identity | str:
    """Return the identity in the file, or a description of the error."""
    try:
        content = read_private_file(path, MAX_IDENTITY_FILE_BYTES)
    except UnsafeFile as error:
        return str(error)
    try:
        return _identity_of_json(content.decode(json.detect_encoding(content)))
    except UnicodeDecodeError:
        return "is not JSON text"


def _identity_of_json(text: str) -> Identity | str:
    """Return the identity in the text, or a description of the error without key material."""
    try:
        fields = json.loads(text)
    except ValueError, RecursionError:
        return "is not well-formed JSON"
    if not isinstance(fields, dict):
        return "is not a JSON object with id and private_key"
    # IPFS Cluster also accepts "ID", because Go's encoding/json ignores the case of keys.
    fields = {name.casefold(): value for name, value in fields.items()}
    peer_id, private_key = fields.get("id"), fields.get("private_key")
    if not isinstance(peer_id, str) or not isinstance(private_key, str):
        return "has no id or no private_key (both must be text)"
    try:
        # Go skips line breaks, which the command `base64` writes.
        message = base64.b64decode(re.sub("[\r\n]", "", private_key), validate=True)
    except ValueError:
        return "private_key is not base64"
    found = _identity_of_protobuf(message)
    if isinstance(found, Identity) and not _is_text_of(found.peer_id, peer_id):
        return f"id does not match private_key, which belongs to {found.peer_id}"
    return found


def _is_text_of(peer_id: PeerID, text: str) -> bool:
    """Tell whether ``text`` is ``peer_id``, in base58 or as a CID."""
    try:
        return PeerID.parse(text) == peer_id
    except InvalidPeerID:
        return False


def _identity_of_protobuf(message: bytes) -> Identity | str:
    """Return the identity in a libp2p ``PrivateKey`` message, or a description of the error."""
    parts = split_private_key(message)
    if isinstance(parts, str):
        return f"private_key {parts}"
    key_type, data = parts
    if key_type is KeyType.ED25519:
        return _identity_of_ed25519(data)
    is_der = key_type is not KeyType.SECP256K1
    public = der_public_data(key_type, data) if is_der else secp256k1_public_data(data)
    if isinstance(public, str):
        return f"private_key {public}"
    identity = Identity.__new__(Identity)
    identity._set(key_type, data, public)  # noqa: SLF001 - the constructor is for Ed25519
    return identity


def _identity_of_ed25519(data: bytes) -> Identity | str:
    if len(data) not in {_DATA_BYTES, _OLD_DATA_BYTES}:
        return f"private_key has {len(data)} bytes of key data, expected {_DATA_BYTES} for Ed25519"
    identity = Identity(data[:SEED_BYTES])
    if data[SEED_BYTES:] not in {identity.public_key, identity.public_key * 2}:
        return "private_key has a public key that does not match its seed"
    return identity
