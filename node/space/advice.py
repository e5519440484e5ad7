"""Tells the operator what to do about a full IPFS daemon or store, and about a collection that waits.

Advice names only steps that can help. A member knows what bounds its own space, and whether it has garbage.
The member that shows the status knows whether copies can move, and applies :func:`without_moves` if not.
"""

from itertools import islice
from typing import Final

from node.account.space import SpaceAccount
from node.ipfs.disk import DISK_IS_FULL
from node.space.collection_rules import Obstacle, Reason
from pinstate.cid import cid_text

_GROW: Final = "add a member and run `raft-node pin rebalance`"
_SHRINK: Final = "remove pins and run `raft-node ipfs gc`; see `raft-node usage`"
_UNPINNED: Final = "but much of it is not pinned"
LIMIT_REACHED: Final = f"IPFS is full; {_GROW}, raise StorageMax, or {_SHRINK}"
DISK_FULL: Final = f"{DISK_IS_FULL}; free space, {_GROW}, or {_SHRINK}"
STORE_FULL: Final = f"the store is full; free space, {_GROW}, or remove pins; see `raft-node usage`"
NEEDS_RESTART: Final = (
    f"{DISK_IS_FULL}, or was; free space, and then restart Kubo, which changes no pin until then"
)
WILL_RESTART: Final = f"{DISK_IS_FULL}; Kubo changes no pin until you free 10 MB on that disk"
"""For a managed Kubo, which its peer then restarts."""
LIMIT_REACHED_IN_0_4: Final = "IPFS is full; raise Datastore.StorageMax, or remove pins"
"""The advice of release 0.4 and older ones. Removing pins alone frees nothing."""
INFERRED_DISK_FULL: Final = f"{DISK_IS_FULL}; free space, then `raft-node pin recover`"
"""For a Go member, which does not probe its disk."""
HELD_BACK: Final = "the automatic garbage collection waits, because"
_NAMED_PINS: Final = 3
_MUCH_UNPINNED: Final = 0.1
"""The share of a repository that makes a collection the first step."""
_RECORDS_BYTES: Final = 1_000_000
"""Kubo's own records and folders look like garbage in a repository that is nearly empty."""


def advice(account: SpaceAccount, unstored_pins: int = 0, *, collects: bool) -> str:
    """Return the problem of a member that is full, or whose pins wait for room.

    ``unstored_pins`` have failed or are running. ``collects`` tells that the automatic collection is due.
    """
    garbage_bytes, is_disk_full = (
        account.garbage.estimate(unstored_pins).least_bytes,
        account.is_disk_full,
    )
    if garbage_bytes and garbage_bytes <= _MUCH_UNPINNED * account.size_bytes:
        garbage_bytes = 0
    if account.is_enforced:
        return _managed_advice(account, garbage_bytes or 0, collects=collects)
    if collects and garbage_bytes is None and not is_disk_full:
        return "IPFS is full; wait for the automatic collection, or run `raft-node ipfs gc`"
    if not garbage_bytes:
        return DISK_FULL if is_disk_full else LIMIT_REACHED
    if is_disk_full:  # The disk may fill below the watermark of the automatic collection.
        return f"{DISK_IS_FULL}, {_UNPINNED}; run `raft-node ipfs gc`, or free other space"
    wait = "wait for the automatic collection, or " if collects else ""
    return f"IPFS is full, {_UNPINNED}; {wait}run `raft-node ipfs gc`; see `raft-node usage`"


def _managed_advice(account: SpaceAccount, garbage_bytes: int, *, collects: bool) -> str:
    needed_bytes, limit_room_bytes = 1, account.limit_bytes - account.size_bytes
    if account.is_disk_full:
        state = DISK_IS_FULL
    elif account.is_at_floor and limit_room_bytes > 0:
        state = "IPFS is full, as Raft needs the rest of the disk"
    elif account.is_full:
        state = "IPFS is full"
    else:
        state, needed_bytes = "pins wait for room", account.waiting.needed_bytes
    if garbage_bytes >= max(needed_bytes - account.free_bytes, _RECORDS_BYTES):
        step = "wait for the automatic collection" if collects else "run `raft-node ipfs gc`"
        return f"{state}, but much of the content is not pinned; {step}"
    lacks_disk = account.is_disk_full or account.above_floor_bytes < needed_bytes
    steps = ["free disk space"] if lacks_disk else []
    if not steps or limit_room_bytes < needed_bytes:
        steps.append("raise StorageMax")
    step = " and ".join(steps)
    return f"{state}; {step}, {_GROW}, or remove pins; see `raft-node usage`"


def without_moves(text: str) -> str:
    """Shorten the advice ``text``, also that of release 0.5, for a member whose copies cannot move."""
    return text.replace(f"{_GROW}, ", "")


def why_held_back(obstacle: Obstacle) -> str:
    """Return the problem of a member whose automatic collection is due, but may not begin."""
    reason, text, pins = obstacle
    if reason is Reason.SHARED_DAEMON:
        return (
            f"{HELD_BACK} {text}; give each member its own, "
            "or run `raft-node ipfs gc` while no pin is added or moved"
        )
    if reason is Reason.LATE_UPLOAD:
        return f"{HELD_BACK} {text}, but `raft-node ipfs gc` would delete them"
    named = [f"{cid_text(cid)} ({pins[cid]})" for cid in islice(pins, _NAMED_PINS)]
    more = f" and {len(pins) - len(named)} more" if len(pins) > len(named) else ""
    return (
        f"{HELD_BACK} it could delete blocks of {', '.join(named)}{more}; "
        "`raft-node pin status CID` shows why; use `raft-node pin rm` only for pins you do not need"
    )
