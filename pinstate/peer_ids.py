"""Converts the peer IDs in pins between text and multihashes."""

from functools import lru_cache
from typing import Final

import base58

from pinstate.cid import InvalidCid, cid_text, parse_cid
from pinstate.limits import MAX_DIAGNOSTIC_CHARS, MAX_PEER_TEXT_CHARS
from pinstate.multiaddr_check import PEER_ID_PREFIXES

_LIBP2P_KEY_CID: Final = b"\x01\x72"
_MAX_BASE58_BYTES: Final = MAX_PEER_TEXT_CHARS // 2


@lru_cache(maxsize=1024)  # The pins of a cluster name the same few peers.
def peer_text(peer: bytes) -> str:
    """Return a peer ID in base58. One that is longer than any real ID becomes a CID in base32.

    Go reads both forms. Base58 takes quadratic time, and a Go peer accepts an ID of any length.
    A multihash of another kind becomes a CID too, because no client could parse it in base58.
    """
    if len(peer) > _MAX_BASE58_BYTES or (peer and not bytes(peer).startswith(PEER_ID_PREFIXES)):
        return cid_text(_LIBP2P_KEY_CID + peer)
    return base58.b58encode(peer).decode("ascii")


@lru_cache
def parse_peer(text: str) -> bytes:
    """Return the multihash of a peer ID in base58, or in the form of a CID. Raises ValueError."""
    if len(text) > MAX_PEER_TEXT_CHARS and not text.startswith("b"):
        raise ValueError(f"a peer ID cannot have {len(text)} characters")
    if text.startswith(("Qm", "1")):
        # This is a bare multihash. The CID's prefix lets parse_cid check it.
        text = "f" + (_LIBP2P_KEY_CID + base58.b58decode(text)).hex()
    cid = parse_cid(text)
    if not cid.startswith(_LIBP2P_KEY_CID):
        raise InvalidCid(f"CID {text[:MAX_DIAGNOSTIC_CHARS]!r} is not that of a libp2p key")
    return cid[len(_LIBP2P_KEY_CID) :]
