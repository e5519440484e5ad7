"""libp2p peer IDs: the multihash of a peer's public key, and its text forms.

By libp2p's peer-id spec, the ID of an Ed25519 key is an identity multihash: ``00 24 08 01 12 20``
and the 32 bytes of the key. Larger keys are hashed with SHA2-256.
"""

import base64
from dataclasses import dataclass, field
from functools import lru_cache, total_ordering
from typing import Final, Protocol, TypeAlias, runtime_checkable

import base58

from keys.errors import InvalidPeerID

MAX_TEXT_CHARS: Final = 256
"""Maximum length of a peer ID's text. The longest valid one has 93 characters (base16)."""

_ED25519_PREFIX: Final = bytes.fromhex("002408011220")
_ED25519_KEY_BYTES: Final = 32
_IDENTITY_CODE: Final = 0x00
_SHA2_256_CODE: Final = 0x12
_SHA2_256_BYTES: Final = 32
_MAX_IDENTITY_BYTES: Final = 42
"""libp2p hashes longer public keys."""
_CID_PREFIX: Final = b"\x01\x72"
"""CIDv1 with the multicodec libp2p-key."""
_MAX_SHOWN_CHARS: Final = 128
_BASE36: Final = "0123456789abcdefghijklmnopqrstuvwxyz"


@runtime_checkable
class Libp2pID(Protocol):
    """py-libp2p's ``ID``, which this package does not import."""

    def to_base58(self) -> str: ...


@runtime_checkable
class PeerMultiaddr(Protocol):
    """A ``Multiaddr``, which this package does not import."""

    def get_peer_id(self) -> str | None: ...


PeerLike: TypeAlias = "PeerID | Libp2pID | PeerMultiaddr | str"
"""What :meth:`PeerID.of` takes."""


@total_ordering
@dataclass(frozen=True, slots=True, eq=False)
class PeerID:
    """A libp2p peer ID. Peer IDs are ordered by their base58 text.

    Like py-libp2p's ``ID``, a peer ID equals that ``ID`` and its base58 text. Only the ``ID`` has the same
    hash, so convert texts with :meth:`of` before you look them up in a set.

    Raises:
        InvalidPeerID: ``multihash`` is not the multihash of a public key.

    """

    multihash: bytes
    _text: str = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        problem = _multihash_problem(self.multihash)
        if problem is not None:
            shown = self.multihash.hex()[:_MAX_SHOWN_CHARS] or "empty input"
            raise InvalidPeerID(f"{shown} is not a peer ID: {problem}")
        object.__setattr__(self, "_text", base58.b58encode(self.multihash).decode("ascii"))

    @staticmethod
    @lru_cache(maxsize=1024)  # Base58 is slow, and the IDs of the members are needed for each pin.
    def parse(text: str) -> PeerID:
        """Return the peer ID from its text.

        Accepts base58 (``12D3Koo...``, ``Qm...``), and the CIDv1 of a libp2p-key in base32
        (``bafz...``), base36 (``k51...``), base58 (``z...``) and base16 (``f...``). Whitespace
        at the end, as in a line of a file, is ignored.

        Raises:
            InvalidPeerID: ``text`` is not a peer ID.

        """
        shown = repr(text if len(text) <= MAX_TEXT_CHARS else text[:32] + "...")
        if not text or len(text) > MAX_TEXT_CHARS:
            raise InvalidPeerID(f"{shown} is not a peer ID: it has {len(text)} characters")
        try:
            multihash = _multihash_of(text.rstrip())
        except ValueError as error:
            raise InvalidPeerID(f"{shown} is not a peer ID: {error}") from None
        problem = _multihash_problem(multihash)
        if problem is not None:
            raise InvalidPeerID(f"{shown} is not a peer ID: {problem}")
        return PeerID(multihash)

    @staticmethod
    def of(peer: PeerLike) -> PeerID:
        """Return the ID in a libp2p ``ID``, in a ``Multiaddr`` that ends in one, or in their texts.

        Raises:
            TypeError: ``peer`` has another type.
            InvalidPeerID: ``peer`` is malformed, or a multiaddr without a peer ID.

        """
        if isinstance(peer, PeerID):
            return peer
        if not isinstance(peer, str | Libp2pID | PeerMultiaddr):
            raise TypeError(
                f"a peer must be a PeerID, a libp2p ID, a Multiaddr or a str, not {type(peer).__name__}"
            )
        text = str(peer)
        if text.startswith("/"):
            address, _, text = text.rstrip().removesuffix("/").rpartition("/")
            if not address.endswith(("/p2p", "/ipfs")):
                shown = str(peer)[:_MAX_SHOWN_CHARS]
                raise InvalidPeerID(f"{shown!r} has no peer ID: it must end in /p2p/12D3Koo...")
        return PeerID.parse(text)

    @staticmethod
    def from_bytes(multihash: bytes) -> PeerID:
        """Return the peer ID with this multihash; raises :class:`InvalidPeerID`."""
        return PeerID(bytes(multihash))

    @staticmethod
    def of_ed25519_public_key(public_key: bytes) -> PeerID:
        """Return the peer ID of an Ed25519 public key (32 raw bytes)."""
        if len(public_key) != _ED25519_KEY_BYTES:
            raise InvalidPeerID(
                f"an Ed25519 public key must have {_ED25519_KEY_BYTES} bytes, not {len(public_key)}"
            )
        return PeerID(_ED25519_PREFIX + public_key)

    def cid_text(self) -> str:
        """Return the CIDv1 text in base32 (``bafz...``), as go-libp2p's ``ToCid`` prints it."""
        return (
            "b" + base64.b32encode(_CID_PREFIX + self.multihash).decode("ascii").rstrip("=").lower()
        )

    def __str__(self) -> str:
        return self._text

    def __repr__(self) -> str:
        return f"PeerID({self._text})"

    def __eq__(self, other: object) -> bool:
        if isinstance(other, PeerID):
            return self.multihash == other.multihash
        if isinstance(other, str):
            return self._text == other
        # Not isinstance(other, Libp2pID), which is slow for each comparison with None.
        return self._text == str(other) if hasattr(other, "to_base58") else NotImplemented

    def __hash__(self) -> int:
        return hash(self.multihash)

    def __lt__(self, other: PeerID) -> bool:
        return self._text < other._text if isinstance(other, PeerID) else NotImplemented


def _multihash_of(text: str) -> bytes:
    """Return the multihash in ``text``. Raises ValueError with the reason."""
    if not text.isascii():
        raise ValueError("it is not ASCII")
    if text.startswith(("Qm", "1")):
        return _base58(text)
    decoders = {
        "b": _base32,
        "B": _base32,
        "k": _base36,
        "K": _base36,
        "z": _base58,
        "f": _base16,
        "F": _base16,
    }
    decode = decoders.get(text[:1])
    if decode is None:
        raise ValueError("it must start like base58 (12D3Koo, Qm) or like a CID (bafz, k51)")
    cid = decode(text[1:])
    if not cid.startswith(_CID_PREFIX):
        raise ValueError("it is a CID, but not that of a libp2p key")
    return cid[len(_CID_PREFIX) :]


def _base58(digits: str) -> bytes:
    try:
        return base58.b58decode(digits)
    except ValueError:
        raise ValueError("it is not base58") from None


def _base32(digits: str) -> bytes:
    try:
        return base64.b32decode(digits.upper() + "=" * (-len(digits) % 8))
    except ValueError:
        raise ValueError("it is not base32") from None


def _base36(digits: str) -> bytes:
    number = 0
    for digit in digits.lower():
        value = _BASE36.find(digit)
        if value < 0:
            raise ValueError(f"base36 has no {digit!r}")
        number = number * 36 + value
    zeros = len(digits) - len(digits.lstrip("0"))
    return bytes(zeros) + number.to_bytes((number.bit_length() + 7) // 8, "big")


def _base16(digits: str) -> bytes:
    if set(digits.lower()) - set("0123456789abcdef"):
        raise ValueError("it is not base16")
    return bytes.fromhex(digits) if len(digits) % 2 == 0 else b""


def _multihash_problem(multihash: bytes) -> str | None:
    """Return the reason why ``multihash`` is not a peer ID, or None if it is one."""
    # The codes and lengths of all hashes used for keys fit one byte.
    if len(multihash) < 2:  # noqa: PLR2004 - code, length
        return f"a multihash cannot have {len(multihash)} bytes"
    code, length = multihash[0], multihash[1]
    if length != len(multihash) - 2:
        return f"its digest has {len(multihash) - 2} bytes, its header says {length}"
    if code == _SHA2_256_CODE and length != _SHA2_256_BYTES:
        return f"a SHA2-256 digest cannot have {length} bytes"
    if code == _IDENTITY_CODE and not 0 < length <= _MAX_IDENTITY_BYTES:
        return f"an identity digest cannot have {length} bytes"
    if code not in {_IDENTITY_CODE, _SHA2_256_CODE}:
        return f"its hash is 0x{code:02x}, expected SHA2-256 or identity"
    return None
