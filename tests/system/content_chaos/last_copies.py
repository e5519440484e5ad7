"""Decides whether a fault would destroy the last copy of a block.

A good file on another disk is not enough, because a correct cluster may be about to delete it. A block of
a pin is *kept* by a machine under these conditions:

1. The machine is allocated to the pin, and its Kubo lists the pin.
2. The block is good there, and so are all nodes on a path from the root to it. Kubo's garbage collection
   takes an empty file for a node without links, and deletes the blocks below it. For the same reason,
   damage to a node also destroys the blocks below it.
3. If the pin is being moved, no third holder lacks the block while it may count as verified. The victim
   and that holder may have been verified before their damage, and the keeper may leave in reliance on both.

Every pin has a factor of at least 2. So a move that begins between a decision and its fault does no harm: it
needs a verification from another holder than the victim. The caller makes one such fault at a time, and
none during a client's garbage collection.

An automatic collection can run at any time. It deletes a kept block only if a node above that block was
empty when it began. Such a node is healed with ``block/rm``, which waits for the end of the collection.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Final

from tests.system.content_chaos.disks import Links

EVERYWHERE: Final = -1


@dataclass(frozen=True, slots=True)
class Placement:
    """What the pinset says about a pin. Its minimum and maximum are equal."""

    factor: int
    allocations: frozenset[str] = frozenset()

    @property
    def is_moving(self) -> bool:
        return 0 < self.factor < len(self.allocations)

    def holders(self, machines: Collection[str]) -> list[str]:
        """Return those of ``machines`` that are to store the pin."""
        return [m for m in machines if self.factor == EVERYWHERE or m in self.allocations]


@dataclass(frozen=True, slots=True)
class Store:
    """What one machine has."""

    pinned: Collection[bytes] | None
    """None if its Kubo does not answer, or if other members may still believe an earlier answer."""
    is_good: Callable[[bytes], bool]


def below(cid: bytes, links: Links, passes: Callable[[bytes], bool] = bool) -> set[bytes]:
    """Return ``cid`` and the blocks below it, as far as they are reached through blocks that pass."""
    reached, waiting = set(), [cid]
    while waiting:
        if (block := waiting.pop()) not in reached and passes(block):
            reached.add(block)
            waiting += links.get(block, ())
    return reached


def is_expendable(
    block: bytes,
    victim: str,
    *,
    root: bytes,
    placement: Placement,
    stores: Mapping[str, Store],
    links: Links,
) -> bool:
    """Tell whether other machines keep all that ``victim`` loses with ``block`` of the pin ``root``."""
    at_stake = set(filter(stores[victim].is_good, below(block, links)))
    kept: set[bytes] = set()
    for name in placement.holders(stores):
        store = stores[name]
        if name == victim or (store.pinned is not None and root not in store.pinned):
            continue
        reached = below(root, links, store.is_good)
        if placement.is_moving and not at_stake <= reached:
            return False
        if store.pinned is not None:
            kept |= reached
    return at_stake <= kept
