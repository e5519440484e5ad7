"""Convert the text forms of a libp2p peer ID to the one that server IDs have."""

import base64
from typing import Final

import base58

from raft_over_libp2p.types import ServerID

_MAX_TEXT_CHARS: Final = 256
"""Longer texts are refused before they are decoded. A valid peer ID has at most 93 characters."""
_CID_PREFIX: Final = b"\x01\x72"
"""CIDv1 with the multicodec libp2p-key."""
_DIGEST_BYTES: Final = {0x00: range(1, 43), 0x12: (32,)}
"""The sizes of digests by multihash code: identity for keys of up to 42 bytes, and SHA2-256."""


def canonical_peer_id(text: str) -> ServerID:
    """Return the base58 form (``12D3Koo...``, ``Qm...``) of the peer ID ``text``.

    ``text`` is in base58, or a CIDv1 in base32 (``bafz...``), base36 (``k51...``), base58 or
    base16. Two texts name the same peer if their canonical forms are equal. Whitespace at the end is
    ignored. ``keys.PeerID.parse`` accepts the same texts.

    Raises:
        ValueError: ``text`` is not a peer ID.

    """
    try:
        multihash = _decode(text.rstrip()) if len(text) <= _MAX_TEXT_CHARS else b""
    except ValueError:
        multihash = b""
    size = len(multihash[2:])
    if not size or multihash[1] != size or size not in _DIGEST_BYTES.get(multihash[0], ()):
        raise ValueError(f"{text[:_MAX_TEXT_CHARS]!r} is not a peer ID")
    return ServerID(base58.b58encode(multihash).decode())


def _decode(text: str) -> bytes:
    """Return the multihash that ``text`` encodes, or raise ValueError."""
    if not (text.isascii() and text.rstrip("=").isalnum()):  # Base32 may be padded.
        raise ValueError
    if text.startswith(("Qm", "1")):
        return base58.b58decode(text)
    encoding, digits = text[0], text[1:]
    if encoding in "bB":
        cid = base64.b32decode(digits.upper() + "=" * (-len(digits) % 8))
    elif encoding in "kK" and not digits.startswith("0"):  # A leading 0 stands for a zero byte.
        cid = int(digits, 36).to_bytes(_MAX_TEXT_CHARS).lstrip(b"\0")
    elif encoding == "z":  # Z is base58 with another alphabet.
        cid = base58.b58decode(digits)
    elif encoding in "fF":
        cid = bytes.fromhex(digits)
    else:
        raise ValueError
    if not cid.startswith(_CID_PREFIX):
        raise ValueError
    return cid.removeprefix(_CID_PREFIX)
