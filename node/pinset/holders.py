"""Tells which members a pin is allocated to."""

from __future__ import annotations

from keys.peer_id import PeerID
from pinstate.pin import Pin


def is_holder(member: PeerID | bytes, pin: Pin) -> bool:
    """Tell whether ``member``, a peer ID or its multihash, is to hold the content of ``pin``."""
    multihash = member if isinstance(member, bytes) else member.multihash
    return pin.is_everywhere or multihash in (pin.allocations or ())
