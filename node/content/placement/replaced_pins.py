"""Records that a new CID replaces a named pin, so that the old content stays until the new is verified.

This record, the mark, is an entry in the metadata of the replaced name. It is part of the replicated pin,
so it survives restarts. A user who pins the name again removes the mark, which cancels the removal.
The mark includes the old pin's CID and the name's date, because a Go peer can copy metadata to another pin.

A view is a copy of a pin with only one of its names. :func:`replaced_views` and :func:`with_view` take
any pin. The other functions take a view, or a pin with one name.
"""

from collections.abc import Callable
from typing import Final

from node.api.pin_names import has_record, names_of, other_names, shown_name, views, with_record
from pinstate.cid import cid_text, parse_cid
from pinstate.pin import NANOSECONDS_PER_S, Pin

MARK_KEY: Final = "raft-node-replaced"


def marked(pin: Pin, successor: bytes) -> Pin:
    """Return ``pin`` with the mark."""
    return pin.replace(
        metadata={**(pin.metadata or {}), MARK_KEY: _subject(pin) + cid_text(successor)}
    )


def unmarked(pin: Pin) -> Pin:
    """Return ``pin`` without a mark."""
    if not pin.metadata or MARK_KEY not in pin.metadata:
        return pin
    return pin.replace(metadata={k: v for k, v in pin.metadata.items() if k != MARK_KEY} or None)


def may_be_marked(value: bytes) -> bool:
    """Tell whether the protobuf form of a pin can have the mark. This is faster than decoding it."""
    return MARK_KEY.encode() in value


def successor_of(pin: Pin) -> bytes | None:
    """Return the CID that replaces ``pin``, if it has the mark.

    The mark of a pin with several names is ignored, because the other names would go.
    """
    mark = pin.metadata.get(MARK_KEY) if pin.metadata else None
    if not mark or not mark.startswith(_subject(pin)) or other_names(pin, pin.name):
        return None
    try:
        return parse_cid(mark.removeprefix(_subject(pin)))
    except ValueError:
        return None


def replaced_views(pin: Pin) -> list[tuple[Pin, bytes]]:
    """Return the view and the successor of each name of ``pin`` that has the mark."""
    if not pin.metadata or MARK_KEY not in pin.metadata:
        return []
    if cid := successor_of(pin):
        return [(pin, cid)]
    return [(view, cid) for view in views(pin) if (cid := successor_of(view))]


def with_view(pin: Pin, view: Pin) -> Pin:
    """Return ``pin`` after one of its views has got or lost the mark."""
    if not has_record(pin):
        return view
    return with_record(pin, (names_of(pin) | {view.name: shown_name(view)}).values())


def predecessor_of(pin: Pin, find: Callable[[bytes], Pin | None]) -> Pin | None:
    """Return the stored pin that ``pin`` was made to replace, if it still waits for ``pin``."""
    earlier = find(pin.pin_update) if pin.pin_update else None
    return earlier if earlier and successor_of(earlier) == pin.cid else None


def _subject(pin: Pin) -> str:
    return f"{pin.cid_text} of {(pin.timestamp or 0) // NANOSECONDS_PER_S} by "
