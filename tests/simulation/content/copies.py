"""Follows the pins on all Kubo daemons, and checks each one that a member removes."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Mapping
from itertools import takewhile
from typing import TYPE_CHECKING

import trio

from pinstate.cid import cid_text
from pinstate.pin import Pin
from tests.simulation.content.damage import Damage, blocks_of, has_blocks
from tests.simulation.content.durable_copies import MOVED
from tests.simulation.content.journal import Journal
from tests.simulation.content.pinset import Pinset, Write, describe, label_of
from tests.simulation.content.seams import CURRENT, UNATTENDED_SINCE
from tests.support.kubo.blocks import is_intact
from tests.support.kubo.model import KuboPin

if TYPE_CHECKING:
    from tests.simulation.content.machine import Machine

EVIDENCE_S = 12.0
"""The age that a member's evidence may have. It cannot read the pinset, ask the holders and unpin in
one step, so the checks accept what was right at some moment in this time."""
_COMMAND_S = 0.5
"""The longest way of a command to Kubo."""


def is_allocated(machine: Machine, pin: Pin) -> bool:
    return pin.is_everywhere or machine.peer.multihash in (pin.allocations or ())


def stores(machine: Machine, pin: Pin) -> bool:
    return machine.kubo.is_recursive(pin.cid) if pin.max_depth else pin.cid in machine.kubo.pins


def has_copy(machine: Machine, pin: Pin) -> bool:
    """Tell whether a copy is to count once its holder knows of all damage."""
    return stores(machine, pin) and (has_blocks(machine, pin) or not machine.can_verify)


class Copies:
    def __init__(
        self, journal: Journal, pinset: Pinset, damage: Damage, machines: list[Machine]
    ) -> None:
        self._journal = journal
        self._pinset = pinset
        self._damage = damage
        self._machines = list(machines)
        self.has_changed_members = False
        self.operator_pins: set[tuple[Machine, bytes]] = set()
        self.offers: dict[tuple[Machine, bytes], list[tuple[KuboPin, Write]]] = defaultdict(list)
        """The operator's pins that a member was asked to adopt, each with that request."""
        self.collections: list[float] = []
        """When the running requests for a garbage collection began."""
        self.is_collection_forced = False
        """Whether the user of the latest such request has accepted the loss of unpinned blocks."""
        self.promised: dict[bytes, str] = {}
        """The name of the latest pin of each CID whose upload succeeded."""
        self._inherited: set[KuboPin] = set()
        """The pins that are older than the current history."""
        self._destroyed_at: dict[tuple[Machine, bytes], float] = defaultdict(lambda: -math.inf)
        self._unpinned_at: dict[tuple[Machine, bytes], float] = defaultdict(lambda: -math.inf)
        pinset.on_replaced = self._check_replaced
        pinset.on_pinned_again = self._check_pinned_again

    def begin_history(self) -> None:
        self.has_changed_members = True
        self._inherited = {pin for machine in self._machines for pin in machine.kubo.pins.values()}

    def destroy(self, machine: Machine) -> None:
        """Give the Kubo of ``machine`` an empty repository."""
        for cid in machine.kubo.pins:
            self._destroyed_at[machine, cid] = self._unpinned_at[machine, cid] = trio.current_time()
            self.operator_pins.discard((machine, cid))
        good = filter(machine.kubo.has_intact, machine.kubo.blocks)
        self._damage.note_loss(machine, good, is_fault=True)
        self._damage.forget(machine)
        machine.kubo.pins.clear()
        machine.kubo.blocks.clear()
        machine.kubo.restart()

    def unpin_by_operator(self, machine: Machine, cid: bytes) -> None:
        del machine.kubo.pins[cid]
        self._unpinned_at[machine, cid] = trio.current_time()
        self.operator_pins.discard((machine, cid))
        self._damage.forget(machine, cid)

    def note_adopted(self, machine: Machine, cid: bytes, copy: KuboPin) -> None:
        """Expect that ``copy`` leaves with the cluster's pin."""
        if machine.kubo.pins.get(cid) is copy:
            self.operator_pins.discard((machine, cid))

    def holders(self, pin: Pin) -> list[Machine]:
        """Return the machines that store ``pin``, or that a fault has just robbed of it."""
        since = trio.current_time() - EVIDENCE_S
        return [
            m for m in self._machines if stores(m, pin) or self._destroyed_at[m, pin.cid] > since
        ]

    def readable(self, pin: Pin, since: float) -> list[Machine]:
        """Return the holders that may have passed a verification after the time ``since``."""
        return [m for m in self.holders(pin) if self._damage.passes(m, pin, since)]

    def holders_since(self, cid: bytes, since: float) -> list[Machine]:
        """Return the machines that had a pin of ``cid`` at any time after ``since``."""
        return [
            m for m in self._machines if cid in m.kubo.pins or self._unpinned_at[m, cid] > since
        ]

    def on_change(self, machine: Machine, cid: bytes, old: KuboPin | None) -> None:
        if new := machine.kubo.pins.get(cid):
            self._journal.note(machine, "stores", f"{cid_text(cid)} {new.type}")
            machine.pinned_at[cid] = trio.current_time()
            self._damage.durable.note_pin(machine, cid)
            maker = CURRENT.get()
            if machine.has_store and maker and maker.stopped_at <= machine.lost_record_at:
                # Only the lost record listed this late pin, so the member must take it for the program's.
                self.operator_pins.add((machine, cid))
            if new.is_update:
                self._damage.on_update(machine, cid)
            return
        self._journal.note(machine, "unpins", cid_text(cid))
        self._unpinned_at[machine, cid] = trio.current_time()
        self._damage.forget(machine, cid)
        deed = f"{machine} unpinned {cid_text(cid)}"
        # Kubo has one pin for a CID, so a later pin with the same name counts as the adopted one.
        if any(c.name == old.name and w.is_committed for c, w in self.offers[machine, cid]):
            self.operator_pins.discard((machine, cid))
        self._journal.check(
            (machine, cid) not in self.operator_pins, "an operator's pin stays", deed
        )
        limits = machine.cluster.known_limits
        if pin := self._pinset.state.get(cid):
            is_copy = old.type == "recursive" or not pin.max_depth
            if is_copy and not limits.explains_move(machine, cid):
                self._check_move(machine, pin)
        elif cid in self._pinset.orphans and old in self._inherited:
            self._journal.check(
                self.holders(Pin(cid=cid)) or limits.explains_orphan(cid, old),
                "the last copy stays",
                f"{deed}, which no user removed",
            )

    def on_removal(self, machine: Machine, command: str, blocks: Mapping[bytes, bytes]) -> None:
        self._damage.on_removal(machine, command, blocks)
        since = UNATTENDED_SINCE.get()
        if command != "repo/gc" or machine.is_go or (since is None and self.is_collection_forced):
            return
        cause = "on request" if since is None else "by itself"
        self._journal.note(machine, f"collects garbage {cause}", f"of {len(blocks)} blocks")
        last = {
            cid
            for cid, block in blocks.items()
            if is_intact(cid, block) and not any(m.kubo.has_intact(cid) for m in self._machines)
        }
        if since is None:
            since = min(self.collections, default=trio.current_time() - EVIDENCE_S)
        for pin in self._pinset.state.list():
            versions = self._pinset.versions(pin.cid, since)
            if not all(v and last.intersection(blocks_of(v)) for v in versions):
                continue
            # No member can know of damage that no verification has found.
            seeming = self.holders_since(pin.cid, since - EVIDENCE_S)
            self._journal.check(
                any(not self._damage.is_known(m, pin, since) for m in seeming),
                "our garbage collection keeps the last block",
                f"{machine} removed the last block of {describe(pin)}",
            )

    def _informed_at(self, machine: Machine) -> float:
        """Return the time of the oldest pinset on which ``machine`` may act now."""
        now = trio.current_time()
        applied = machine.process.applied if machine.process else ()
        known = (self._pinset.committed_at[index] for at, index in applied if at < now - _COMMAND_S)
        return max([now - EVIDENCE_S, *known])

    def _check_move(self, machine: Machine, pin: Pin) -> None:
        versions = self._pinset.versions(pin.cid, self._informed_at(machine))
        if machine.is_go:  # It acts on the entry that dropped it.
            versions = list(
                takewhile(lambda v: not (v and is_allocated(machine, v)), reversed(versions))
            )
        deed = f"{machine} unpinned {describe(pin)}, and left copies on {self.holders(pin)}"
        if None in versions:  # The member may not know yet that a user pinned it again.
            is_promised = self.promised.get(pin.cid) == label_of(pin)
            self._journal.check(
                self.holders(pin) or not is_promised, "an upload has its copies", deed
            )
            return
        self._journal.check(any(map(self.holders, versions)), "the last copy stays", deed)
        self._journal.check(
            any(
                not is_allocated(machine, v) and len(self.holders(v)) >= v.replication_factor_min
                for v in versions
            ),
            "make before break",
            deed,
        )
        # A copy that no move took from the member is the temporary one of an upload or a request.
        began_at = self._pinset.move_began_at(pin.cid, machine.peer.multihash)
        if began_at == -math.inf:
            began_at = machine.pinned_at[pin.cid] - EVIDENCE_S
        self._journal.check(
            any(
                len(self.readable(v, began_at)) >= max(1, v.replication_factor_min)
                for v in versions
            ),
            "the last readable copy stays",
            f"{deed}, of which only {self.readable(pin, began_at)} were whole since {began_at:.1f}",
        )
        durable = [
            self._damage.durable.among(self.readable(v, began_at), v, began_at) for v in versions
        ]
        self._journal.check(
            any(
                len(copies) >= max(1, v.replication_factor_min)
                for v, copies in zip(versions, durable, strict=True)
            ),
            MOVED,
            f"{deed}, of which only {max(durable, key=len, default=[])} were durable",
        )

    def _check_pinned_again(self, old: Pin, new: Pin) -> None:
        """Any member could be a Go peer, so a request must not drop all that store the content."""
        storing = [m for m in self._machines if is_allocated(m, old) and stores(m, old)]
        self._journal.check(
            not storing
            or self.has_changed_members
            or any(is_allocated(m, new) for m in self.holders(old)),
            "make before break",
            f"{describe(new)} drops {storing} in one commit",
        )

    def _check_replaced(self, old: Pin, writes: list[Write]) -> None:
        self._journal.events["replaces"] += 1
        since, began_at = trio.current_time() - EVIDENCE_S, min(w.began_at for w in writes)

        def is_stored(cid: bytes) -> bool:
            versions = list(filter(None, self._pinset.versions(cid, since)))
            holders = self.holders_since(cid, since)
            return any(self._damage.passes(m, v, began_at) for m in holders for v in versions)

        self._journal.check(
            # A user who removes the replacement wants neither of the two.
            any(
                is_stored(c)
                or None in self._pinset.versions(c, since)[1:]
                or c not in self._pinset.state
                for c in (write.cid for write in writes)
            ),
            "make before break",
            f"{describe(old)} was removed before its replacement was stored",
        )
