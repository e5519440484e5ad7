"""The rules for each pin that this peer writes. One pin that breaks them ends a Go member's listing.

Pins that are stored or committed already are not checked, because all members must have the same pinset.
"""

from pinstate.errors import UnstorablePin
from pinstate.multiaddr_check import PEER_ID_PREFIXES
from pinstate.pin import Pin
from pinstate.pin_fields import listed_time
from pinstate.pin_protobuf import encode_pin


def listable(pin: Pin) -> Pin:
    """Return ``pin`` with the nearest times that Go can list. A valid pin is returned itself.

    Times are not refused: users write the end of 9999 for "never", and such stored pins must still move.

    Raises:
        UnstorablePin: a text is not UTF-8, or ``ipfs-cluster-ctl`` could not parse an allocation.

    """
    # The other fields fit into protobuf with any value.
    if pin.metadata or pin.shard_size or not pin.name.isascii():
        encode_pin(pin)
    if not all(map(_is_peer_id, pin.allocations or ())):
        raise UnstorablePin(
            f"pin {pin.cid_text} has an allocation that is no peer ID (a SHA2-256 or identity multihash)"
        )
    timestamp, expire_at = listed_time(pin.timestamp), listed_time(pin.expire_at)
    if timestamp == pin.timestamp and expire_at == pin.expire_at:
        return pin
    return pin.replace(timestamp=timestamp, expire_at=expire_at)


def without_false_holders(pin: Pin, stored: Pin) -> Pin:
    """Return ``pin`` without those allocations of ``stored`` that are no peer IDs, and so hold nothing."""
    if false := [peer for peer in stored.allocations or () if not _is_peer_id(peer)]:
        return pin.replace(allocations=tuple(p for p in pin.allocations or () if p not in false))
    return pin


def _is_peer_id(multihash: bytes) -> bool:
    return bytes(multihash).startswith(PEER_ID_PREFIXES)
