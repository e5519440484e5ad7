"""A peer's private key, and IPFS Cluster's file for it (``identity.json``).

The file has the key in go-libp2p's format: a protobuf ``PrivateKey`` whose data are the 32 bytes of
the seed and the 32 bytes of the public key. py-libp2p cannot read this format. It writes only the
seed, which Go rejects.

A traceback may show local variables. Functions that handle key material therefore return a
description of an error, and a caller without key material raises it.
"""

from __future__ import annotations

import base64
import hmac
import json
import os
import secrets
import warnings
from pathlib import Path
from typing import Final, NoReturn

from keys.errors import InvalidIdentity, UnsafeFile
from keys.peer_id import PeerID
from keys.private_file import create_private_file, read_private_file

MAX_IDENTITY_FILE_BYTES: Final = 64 * 1024
"""Maximum size of the file. An identity takes 200 bytes; one with a large RSA key, below 16 KiB."""

_SEED_BYTES: Final = 32
_PUBLIC_KEY_BYTES: Final = 32
_DATA_BYTES: Final = _SEED_BYTES + _PUBLIC_KEY_BYTES
_OLD_DATA_BYTES: Final = _DATA_BYTES + _PUBLIC_KEY_BYTES
"""Until 2019 Go wrote the public key twice. It still accepts that."""
_KEY_TYPES: Final = {0: "RSA", 1: "Ed25519", 2: "Secp256k1", 3: "ECDSA"}
_ED25519: Final = 1
_TYPE_TAG: Final = 0x08
_DATA_TAG: Final = 0x12
_ONE_BYTE_VARINT: Final = 0x80


class Identity:
    """An Ed25519 private key and its peer ID.

    Only :meth:`reveal_seed`, :meth:`private_key_protobuf`, :meth:`to_json` and :meth:`save` expose
    the key. No repr, pickle or traceback shows it.
    """

    __slots__ = ("_public_key", "_seed", "peer_id")
    _seed: bytes
    _public_key: bytes
    peer_id: PeerID

    def __init__(self, seed: bytes) -> None:
        length = len(seed)
        if length == _SEED_BYTES:
            self._seed = bytes(seed)
            self._public_key = _public_key_of(self._seed)
            self.peer_id = PeerID.of_ed25519_public_key(self._public_key)
        del seed
        if length != _SEED_BYTES:
            raise InvalidIdentity(f"an Ed25519 seed must have {_SEED_BYTES} bytes, not {length}")

    @staticmethod
    def generate() -> Identity:
        """Return a new random identity."""
        return Identity(secrets.token_bytes(_SEED_BYTES))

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
            InvalidIdentity: the text is malformed, the key type is not Ed25519, or the id does not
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
                no valid Ed25519 identity. The message shows the path.
            OSError: the file cannot be opened.

        """
        found = _identity_of_file(Path(path))
        if isinstance(found, str):
            raise InvalidIdentity(f"{os.fspath(path)}: {found}")
        return found

    @staticmethod
    def load_or_create(path: str | os.PathLike[str]) -> Identity:
        """Read an identity file, and create it first if it is missing. See :meth:`load`."""
        if not Path(path).exists():
            Path(path).parent.mkdir(parents=True, exist_ok=True)
            Identity.generate().save(path)
        return Identity.load(path)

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
        """Return Go's ``PrivateKey`` message: ``08 01 12 40``, seed, public key (68 bytes)."""
        header = bytes([_TYPE_TAG, _ED25519, _DATA_TAG, _DATA_BYTES])
        return header + self._seed + self._public_key

    def reveal_seed(self) -> bytes:
        """Return the 32 bytes of the private key."""
        return self._seed

    @property
    def public_key(self) -> bytes:
        """The 32 raw bytes of the Ed25519 public key."""
        return self._public_key

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Identity) and hmac.compare_digest(self._seed, other._seed)

    def __hash__(self) -> int:
        return hash(self.peer_id)

    def __repr__(self) -> str:
        # A traceback may show an identity whose seed was rejected. It has no peer ID.
        return f"Identity({getattr(self, 'peer_id', 'invalid')})"

    def __getstate__(self) -> NoReturn:
        raise TypeError("an Identity cannot be pickled or copied")

    def __reduce__(self) -> NoReturn:
        raise TypeError("an Identity cannot be pickled or copied")


def _public_key_of(seed: bytes) -> bytes:
    # Importing cryptography takes 25 ms, and most commands need no key.
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    return Ed25519PrivateKey.from_private_bytes(seed).public_key().public_bytes_raw()


def _identity_of_file(path: Path) -> Identity | str:
    """Return the identity in the file, or a description of the error."""
    try:
        content = read_private_file(path, MAX_IDENTITY_FILE_BYTES)
    except UnsafeFile as error:
        return str(error)
    try:
        return _identity_of_json(content.decode("utf-8"))
    except UnicodeDecodeError:
        return "is not JSON text"


def _identity_of_json(text: str) -> Identity | str:
    """Return the identity in the text, or a description of the error without key material."""
    try:
        fields = json.loads(text)
    except (ValueError, RecursionError):
        return "is not well-formed JSON"
    if not isinstance(fields, dict):
        return "is not a JSON object with id and private_key"
    peer_id, private_key = fields.get("id"), fields.get("private_key")
    if not isinstance(peer_id, str) or not isinstance(private_key, str):
        return "has no id or no private_key (both must be text)"
    try:
        message = base64.b64decode(private_key, validate=True)
    except ValueError:
        return "private_key is not base64"
    found = _identity_of_protobuf(message)
    if isinstance(found, Identity) and peer_id != str(found.peer_id):
        return f"id does not match private_key, which belongs to {found.peer_id}"
    return found


def _identity_of_protobuf(message: bytes) -> Identity | str:
    """Return the identity in a libp2p ``PrivateKey`` message, or a description of the error."""
    header, data = message[:4], message[4:]
    if len(header) < 4 or header[0] != _TYPE_TAG:  # noqa: PLR2004 - tag, type, tag, length
        return "private_key is not a libp2p private key"
    if header[1] != _ED25519:
        name = _KEY_TYPES.get(header[1], f"unknown ({header[1]})")
        return f"private_key is of type {name}; only Ed25519 keys are supported"
    if header[2] != _DATA_TAG or header[3] >= _ONE_BYTE_VARINT or header[3] != len(data):
        return "private_key is a truncated or too long libp2p private key"
    if len(data) not in {_DATA_BYTES, _OLD_DATA_BYTES}:
        return f"private_key has {len(data)} bytes of key data, expected {_DATA_BYTES} for Ed25519"
    identity = Identity(data[:_SEED_BYTES])
    copies = (len(data) - _SEED_BYTES) // _PUBLIC_KEY_BYTES
    if data[_SEED_BYTES:] != identity.public_key * copies:
        return "private_key has a public key that does not match its seed"
    return identity
