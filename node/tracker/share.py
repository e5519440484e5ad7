"""Tells which pins of the pinset this peer must store."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from keys.peer_id import PeerID
from node.ipfs.daemon import IPFSDaemon
from node.work.notice import Notice
from pinstate import pin_pb2
from pinstate.log_op import LogOp
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.changes import Change, Changes


class Share:
    """This peer's share of the pinset."""

    def __init__(self, own: PeerID, ipfs: IPFSDaemon) -> None:
        self.state = PinState()
        """The pinset that the tracker has planned for."""
        self.changed: Notice[PinState, Sequence[LogOp] | None] = Notice()
        """Sent with the former ``state`` and the writes since then. None means that some were missed."""
        self.unwanted: Notice[bytes] = Notice()
        """Sent with a CID that this peer need not store. Its unpin must be planned anew."""
        self._own = own.multihash
        self._ipfs = ipfs
        self._changes: Changes[PinState, LogOp] | None = None

    @contextmanager
    def following(self, changes: Changes[PinState, LogOp]) -> Iterator[None]:
        """Let :meth:`catch_up` take from ``changes`` during the block."""
        self._changes = changes
        try:
            yield
        finally:
            self._changes = None

    def catch_up(self) -> PinState:
        """Have the tracker plan for the latest changes, and return the new ``state``."""
        if self._changes is not None and (change := self._changes.take()) is not None:
            self.advance(change)
        return self.state

    def advance(self, change: Change[PinState, LogOp]) -> None:
        """Move on to the pinset of ``change``."""
        before, self.state = self.state, change.state
        self.changed.send(before, change.ops)

    def review(self, cid: bytes) -> None:
        """Have the unpin of ``cid`` planned anew, unless this peer must store it."""
        self.catch_up()
        if self.wanted(cid) is None:
            self.unwanted.send(cid)

    def contains(self, pin: Pin) -> bool:
        """Tell whether this peer must store ``pin``."""
        return self._ipfs.is_configured and pin.is_allocated_to(self._own)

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
