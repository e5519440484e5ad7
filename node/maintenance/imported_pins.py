"""Collects the pins of exports in a temporary database, and counts what the operator should know."""

import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path

from node.pinset.scratch import scratch_pinset
from pinstate.limits import PAGE_PINS
from pinstate.log_op import LogOp
from pinstate.pin import Pin, PinType
from pinstate.pin_protobuf import decode_pin, encode_pin
from pinstate.snapshot import write_records
from pinstate.state import PinState


@dataclass(slots=True)
class PinTally:
    """Counts of pins."""

    pins: int = 0
    listed: list[int] = field(default_factory=list)
    """The number of pins in each export."""
    conflicts: int = 0
    """The number of pins that differed from the same CID's pin in an earlier export."""
    expired: int = 0
    short_of_holders: int = 0
    """The number of pins with fewer allocations than ``replication_factor_min``."""


@contextmanager
def collected(
    folder: Path, exports: Sequence[Iterable[Pin]]
) -> Iterator[tuple[PinState, PinTally]]:
    """Yield a pinset with the pins of all ``exports``. It is stored temporarily in ``folder``.

    Within the first export, the last pin of a CID counts, as in Go. A pin of a further export replaces
    an earlier one only if its timestamp is later.

    Raises:
        StorageError: ``folder`` cannot be written.

    """
    with scratch_pinset(folder) as empty:
        pinset = empty.restore(write_records((pin.cid, encode_pin(pin)) for pin in exports[0]))
        tally = PinTally(listed=[len(pinset)])
        for export in exports[1:]:
            pinset = _merged(pinset, iter(export), tally)
        tally.pins, now_ns = len(pinset), time.time_ns()
        for page in pinset.pages():
            for pin in (decode_pin(value, cid) for cid, value in page):
                tally.expired += 0 < (pin.expire_at or 0) <= now_ns
                is_short = len(pin.allocations or ()) < pin.replication_factor_min
                tally.short_of_holders += is_short and pin.type != PinType.META
        yield pinset, tally


def _merged(pinset: PinState, pins: Iterator[Pin], tally: PinTally) -> PinState:
    tally.listed.append(0)
    while page := list(islice(pins, PAGE_PINS)):
        tally.listed[-1] += len(page)
        ops = []
        for pin in page:
            earlier = pinset.get(pin.cid)
            tally.conflicts += earlier is not None and encode_pin(earlier) != encode_pin(pin)
            if earlier is None or (pin.timestamp or 0) > (earlier.timestamp or 0):
                ops.append(LogOp.pin(pin))
        if ops:
            pinset = pinset.apply(ops)
    return pinset
