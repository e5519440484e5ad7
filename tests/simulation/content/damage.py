"""Knows which copies can be read, by the bytes in the models. Checks each block that a member removes."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING

import trio

from node.tracker.verification import DAMAGED
from pinstate.cid import cid_text
from pinstate.pin import Pin
from tests.simulation.content.durable_copies import DurableCopies
from tests.simulation.content.journal import BLOCKS, Journal
from tests.support.kubo.blocks import is_intact
from tests.support.kubo.blockstore import BAD_SECTOR, FATAL

if TYPE_CHECKING:
    from tests.simulation.content.machine import Machine

_LOOK_EVERY_S = 2
_DROP_S = 12
"""Longer than a ``repo/verify`` and the one with ``drop`` that follows it."""
_VERIFY_S = 5
"""Longer than the verification of one copy."""


def blocks_of(pin: Pin) -> Iterable[bytes]:
    return BLOCKS[pin.cid] if pin.max_depth else (pin.cid,)


def has_blocks(machine: Machine, pin: Pin) -> bool:
    return all(map(machine.kubo.has_intact, blocks_of(pin)))


def exists(pin: Pin, machines: Iterable[Machine]) -> bool:
    """Tell whether each block of ``pin`` is on one of ``machines``, with or without a pin."""
    return all(any(m.kubo.has_intact(cid) for m in machines) for cid in blocks_of(pin))


def can_drop(machine: Machine) -> bool:
    """Tell whether a member may drop altered blocks. Kubo would also drop each one with a bad sector."""
    kubo = machine.kubo
    return machine.can_verify and kubo.has_drop and BAD_SECTOR not in kubo.blocks.values()


def is_spoiled(machine: Machine, pin: Pin) -> bool:
    """Tell whether ``machine`` has a bad block of ``pin`` that its member cannot replace."""
    kubo = machine.kubo
    return not can_drop(machine) and any(
        cid in kubo.blocks and not kubo.has_intact(cid) for cid in blocks_of(pin)
    )


class Damage:
    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self.durable = DurableCopies(journal)
        self.harmed_at: dict[tuple[Machine, bytes], float] = {}
        """When a fault last changed or removed each block."""
        self.hidden_at: dict[tuple[Machine, bytes], float] = {}
        """Since when each block cannot be opened."""
        self.fatal: set[tuple[Machine, bytes]] = set()
        """The blocks that a fault has ever made fatal."""
        self._whole_until: dict[tuple[Machine, bytes, bool], float] = defaultdict(lambda: -math.inf)
        """When each file, or only its root, last lost a block while it had all."""
        self._known_since: dict[tuple[Machine, bytes], float] = {}

    def cause(self, machine: Machine, cid: bytes, kind: str) -> None:
        self._journal.note(machine, "has a damaged block", f"{cid_text(cid)}: {kind}")
        self.note_loss(machine, [cid] if machine.kubo.has_intact(cid) else [], is_fault=True)
        machine.kubo.damage(cid, kind)

    @contextmanager
    def fatal_block(self, machine: Machine, cid: bytes) -> Iterator[None]:
        """Let each read of an intact block end Kubo, until the operator repairs the disk."""
        block = machine.kubo.blocks[cid]
        self.fatal.add((machine, cid))
        self.cause(machine, cid, "fatal")
        yield
        if machine.kubo.blocks.get(cid) == FATAL:
            self._journal.note(machine, "has a repaired disk", f"at {cid_text(cid)}")
            machine.kubo.blocks[cid] = block

    def note_loss(self, machine: Machine, lost: Iterable[bytes], *, is_fault: bool) -> None:
        """Take note that intact blocks go now."""
        lost, now = set(lost), trio.current_time()
        self.durable.note_loss(machine, lost, is_fault=is_fault)
        if is_fault:
            self.harmed_at |= {(machine, cid): now for cid in lost}
        for root, blocks in BLOCKS.items():
            if root in lost:
                self._whole_until[machine, root, False] = now
            if not lost.isdisjoint(blocks) and all(
                cid in lost or machine.kubo.has_intact(cid) for cid in blocks
            ):
                self._whole_until[machine, root, True] = now

    def note_torn(self, machine: Machine, lost: Iterable[bytes]) -> None:
        """Take note of blocks that no sync had covered. No verification may have counted them."""
        self.harmed_at |= {(machine, cid): trio.current_time() for cid in lost}

    def was_whole(self, machine: Machine, pin: Pin, since: float) -> bool:
        """Tell whether ``machine`` had all blocks of ``pin`` at one moment after ``since``."""
        until = self._whole_until[machine, pin.cid, bool(pin.max_depth)]
        return until > since or has_blocks(machine, pin)

    def has_kept(self, machine: Machine, pin: Pin, since: float) -> bool:
        """Tell whether ``machine`` has all blocks of ``pin``, and has lost none after ``since``."""
        until = self._whole_until[machine, pin.cid, bool(pin.max_depth)]
        return until < since and has_blocks(machine, pin) and not self.was_harmed(machine, pin.cid)

    def passes(self, machine: Machine, pin: Pin, since: float) -> bool:
        """Tell whether a verification after ``since`` may have found no damage."""
        return not machine.can_verify or self.was_whole(machine, pin, since)

    def was_harmed(self, machine: Machine, root: bytes) -> bool:
        return any((machine, cid) in self.harmed_at for cid in BLOCKS[root])

    def on_removal(self, machine: Machine, command: str, blocks: Mapping[bytes, bytes]) -> None:
        good = [cid for cid, block in blocks.items() if is_intact(cid, block)]
        is_healing = command in {"repo/verify", "block/rm", "unlink"}
        self.note_loss(machine, good, is_fault=is_healing)
        if is_healing:
            self._journal.note(machine, "drops a block", " ".join(map(cid_text, blocks)))
            for cid in good:
                # Kubo has no conditional drop, so no member can spare a block that fails after its check.
                hidden_at = self.hidden_at.get((machine, cid), -math.inf)
                self._journal.check(
                    command != "unlink"
                    and hidden_at > machine.kubo.verified_at > trio.current_time() - _DROP_S,
                    "healing removes no good block",
                    f"{command} on {machine} removed {cid_text(cid)}",
                )

    # -- what members know

    def is_known(self, machine: Machine, pin: Pin, by: float = math.inf) -> bool:
        """Tell whether ``machine`` has reported damage before ``by``, and that copy was not whole since."""
        since = self._known_since.get((machine, pin.cid), math.inf)
        return since < by and not self.was_whole(machine, pin, since)

    def on_update(self, machine: Machine, cid: bytes) -> None:
        """Take note of a pin that ``pin/update`` made. It counts only after a verification."""
        if machine.can_verify:
            self._known_since[machine, cid] = trio.current_time()

    def forget(self, machine: Machine, cid: bytes = b"") -> None:
        """Take note that a member has lost its record, or the pin of ``cid``."""
        for root in [cid] if cid else BLOCKS:
            self._known_since.pop((machine, root), None)

    def check_report(
        self, machine: Machine, pin: Pin, info: Mapping[str, str], asked_at: float
    ) -> None:
        """Check the status ``info``, which ``machine`` has of its own copy."""
        subject = f"{machine} reports its copy of {pin.cid_text} as"
        self._journal.check(
            info["status"] != "pinned" or not self.is_known(machine, pin, asked_at),
            "known damage is reported",
            f"{subject} pinned",
        )
        if info["error"].startswith(DAMAGED):
            self._journal.check(
                self.was_harmed(machine, pin.cid), "status is true", f"{subject} {info['error']}"
            )
            is_same = machine.pinned_at[pin.cid] < asked_at and pin.cid in machine.kubo.pins
            # A member reports a healed copy as damaged until the verification of that copy ends.
            since = asked_at - _VERIFY_S if (machine, pin.cid) in self._known_since else asked_at
            since = min(since, _verification_began_at(machine, pin.cid))
            if is_same and not (self.is_known(machine, pin) or self.was_whole(machine, pin, since)):
                self._journal.note(machine, "reports damage", f"of {pin.cid_text}: {info['error']}")
                self._known_since[machine, pin.cid] = trio.current_time()

    async def watch(self, machine: Machine) -> None:
        """Ask ``machine`` again and again about those of its copies that are damaged, or seem so."""
        pinset, kubo = machine.cluster.pinset, machine.kubo
        while not machine.cluster.is_resting:
            await trio.sleep(_LOOK_EVERY_S)
            for pin in filter(None, map(pinset.state.get, list(kubo.pins))):
                if has_blocks(machine, pin) and kubo.unreadable.isdisjoint(blocks_of(pin)):
                    continue
                asked_at, process = trio.current_time(), machine.process
                reply = await machine.request(f"GET /pins/{pin.cid_text}?local=true")
                if reply.is_success and machine.process is process:
                    [info] = reply.objects[0]["peer_map"].values()
                    self.check_report(machine, pin, info, asked_at)


def _verification_began_at(machine: Machine, cid: bytes) -> float:
    """A managed member's verification may have read a whole copy, and wait seconds for its sync."""
    if not (machine.is_managed and machine.backend):
        return math.inf
    job = machine.backend.tracker._healer._verifier._jobs.get(cid)
    return job.began_at if job else math.inf
