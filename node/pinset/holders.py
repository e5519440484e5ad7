"""Tells which members a pin is allocated to."""

from keys.peer_id import PeerID
from pinstate import pin_pb2
from pinstate.pin import Pin


def is_holder(member: PeerID | bytes, pin: Pin) -> bool:
    """Tell whether ``member``, a peer ID or its multihash, is to hold the content of ``pin``."""
    multihash = member if isinstance(member, bytes) else member.multihash
    return pin.is_everywhere or multihash in (pin.allocations or ())


def stays_holder(member: PeerID, pin: Pin) -> bool:
    """Tell whether ``member`` is a holder of ``pin``, and does not leave at the end of a move."""
    staying = (pin.allocations or ())[: max(1, pin.replication_factor_max)]
    return pin.is_everywhere or member.multihash in staying


def stays_holder_in(member: PeerID, value: bytes) -> bool:
    """Apply :func:`stays_holder` to the protobuf form of a pin, without the cost of creating a ``Pin``."""
    message = pin_pb2.Pin.FromString(value)
    options = message.options
    return (
        options.replication_factor_min < 0
        or member.multihash in message.allocations[: max(1, options.replication_factor_max)]
    )
