"""Tells which pins of the pinset this peer must store."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from keys.peer_id import PeerID
from node.ipfs.daemon import IPFSDaemon
from node.pinset.holders import is_holder
from pinstate import pin_pb2
from pinstate.pin import Pin, PinType
from pinstate.state import PinState


class Share:
    """This peer's share of the pinset."""

    def __init__(self, own: PeerID, ipfs: IPFSDaemon, catch_up: Callable[[], PinState]) -> None:
        self.state = PinState()
        """The pinset that the tracker has planned for."""
        self.catch_up = catch_up
        """Plans for the latest changes, and returns the new ``state``."""
        self._own = own.multihash
        self._ipfs = ipfs

    def contains(self, pin: Pin) -> bool:
        """Tell whether this peer must store ``pin``."""
        if pin.type == PinType.META or not self._ipfs.is_configured:
            return False
        return is_holder(self._own, pin)

    def wanted(self, cid: bytes) -> Pin | None:
        """Return the pin of ``cid`` if this peer must store it."""
        pin = self.state.get(cid)
        return pin if pin is not None and self.contains(pin) else None

    def of_page(self, page: Sequence[tuple[bytes, bytes]]) -> dict[bytes, pin_pb2.Pin]:
        """Apply :meth:`contains` to a page of the pinset, without the cost of creating each ``Pin``."""
        own, parse, meta = self._own, pin_pb2.Pin.FromString, pin_pb2.Pin.META
        return {
            cid: pin
            for cid, value in (page if self._ipfs.is_configured else ())
            if (pin := parse(value)).type != meta
            and (pin.options.replication_factor_min < 0 or own in pin.allocations)
        }
