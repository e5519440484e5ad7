"""Follows the committed pinset, and checks that each change has a reason."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING
from urllib.parse import urlencode

import trio

from keys.peer_id import PeerID
from node.content.placement.replaced_pins import successor_of
from pinstate.log_op import LogOp, LogOpType
from pinstate.pin import Pin
from pinstate.state import PinState
from tests.simulation.content.journal import Journal
from tests.support.node.fake_floodsub import wall_clock

if TYPE_CHECKING:
    from tests.simulation.content.known_limits import KnownLimits


@dataclass(slots=True, eq=False)
class Write:
    """A user's request to change the pin of ``cid``."""

    cid: bytes
    label: str = ""
    """In the metadata of the new pin. No other request has it. Empty for a removal."""
    replaces: bytes = b""
    began_at: float = 0.0
    ended_at: float = math.inf
    """Stays infinite if the outcome is unknown."""
    is_committed: bool = False

    @property
    def options(self) -> dict[str, str]:
        """All writes have one name, so that each can lower a factor, shorten an expiry or remove the pin.

        ``tests/scenarios/content/test_shared_names.py`` simulates jobs with different names.
        """
        return {"name": "job", "meta-write": self.label}

    @property
    def query(self) -> str:
        return urlencode(self.options)

    def fields(self, metadata_key: str) -> dict[str, object]:
        """Return the same for a body in JSON."""
        return {"name": "job", metadata_key: {"write": self.label}}


def label_of(pin: Pin) -> str:
    """Return the label of the last ``Write`` of ``pin``. A scripted pin has only a name."""
    return (pin.metadata or {}).get("write", pin.name)


def describe(pin: Pin) -> str:
    holders = " ".join(str(PeerID.from_bytes(peer)) for peer in pin.allocations or ())
    factors = f"{pin.replication_factor_min}..{pin.replication_factor_max}"
    expiry = f" expires in {(pin.expire_at - wall_clock()) / 1e9:.1f} s" if pin.expire_at else ""
    mode = "" if pin.max_depth else " direct"
    return f"{pin.cid_text} {label_of(pin)} {factors} [{holders}]{mode}{expiry} {dict(pin.metadata or {}) or ''}"


class Pinset:
    def __init__(self, journal: Journal, known_limits: KnownLimits) -> None:
        self._known_limits = known_limits
        self._journal = journal
        self.state = PinState()
        self.index = 0
        self.committed_at: dict[int, float] = defaultdict(float)
        """The time of each log index."""
        self.orphans: set[bytes] = set()
        """The CIDs that a new history lacks, although no user removed them."""
        self.on_replaced: Callable[[Pin, list[Write]], None] = lambda _old, _successors: None
        self.on_holder_added: Callable[[Pin, Pin], None] = lambda _old, _new: None
        self.on_pinned_again: Callable[[Pin, Pin], None] = lambda _old, _new: None
        self._writes: list[Write] = []
        self._past: dict[bytes, list[tuple[float, Pin | None]]] = defaultdict(list)
        """The earlier pins of each CID, with the times at which they ended."""

    def expect(self, cid: bytes, *, is_removal: bool = False, replaces: bytes = b"") -> Write:
        label = "" if is_removal else f"w{len(self._writes)}"
        self._writes.append(Write(cid, label, replaces, trio.current_time()))
        return self._writes[-1]

    def was_requested(self, cid: bytes) -> bool:
        return bool(self.request_count(cid))

    def request_count(self, cid: bytes) -> int:
        return sum(write.cid == cid for write in self._writes)

    def wanted(self, since: float) -> set[bytes]:
        """Return the CIDs that had a pin, or a running request for one, after the time ``since``."""
        requested = {w.cid for w in self._writes if w.label and w.ended_at > since}
        return requested | {cid for cid in self._past if any(self.versions(cid, since))}

    def versions(self, cid: bytes, since: float) -> list[Pin | None]:
        """Return each pin that ``cid`` had from the time ``since`` until now."""
        return [*(pin for until, pin in self._past[cid] if until > since), self.state.get(cid)]

    def move_began_at(self, cid: bytes, peer: bytes) -> float:
        """Return the start of the latest move that took ``cid`` from ``peer``, and has dropped it."""
        began_at = found = -math.inf
        past = self._past[cid]
        for (at, old), new in zip(past, self.versions(cid, -math.inf)[1:], strict=True):
            if new and _begins_move(old, new):
                began_at = at
            if _has(old, peer) and not _has(new, peer):
                found = began_at
        return found

    def begin_history(self, state: PinState, index: int) -> None:
        for cid in {pin.cid for pin in (*self.state.list(), *state.list())}:
            self._past[cid].append((trio.current_time(), self.state.get(cid)))
            self.orphans.add(cid)
        self.orphans -= {pin.cid for pin in state.list()}
        self.state, self.index = state, index
        self._journal.note("log", "begins a history", "; ".join(map(describe, state.list())))

    def apply(self, index: int, op: LogOp) -> None:
        """Take note of a log entry that a member applies. Only the first member counts."""
        if index <= self.index or op.type not in {LogOpType.PIN, LogOpType.UNPIN}:
            return
        cid = op.subject.cid
        old = self.state.get(cid)
        self.state, self.index = self.state.apply([op]), index
        self.committed_at[index] = trio.current_time()
        self._past[cid].append((trio.current_time(), old))
        if new := self.state.get(cid):
            self._journal.note("log", "pins", describe(new))
            self.orphans.discard(cid)
            if old:
                self._known_limits.note_change(old, new)
            self._check_pin(old, new)
        elif old:
            self._journal.note("log", "removes", describe(old))
            self._check_removal(old)

    def _is_requested(self, cid: bytes, label: str) -> bool:
        """Tell whether a request that has not ended explains a change."""
        writes = [w for w in self._writes if (w.cid, w.label, w.ended_at) == (cid, label, math.inf)]
        if label:  # Removals cannot be told apart, but each pin is committed once.
            writes = [write for write in writes if not write.is_committed]
        for write in writes:
            write.is_committed = True
        return bool(writes)

    def _check_pin(self, old: Pin | None, new: Pin) -> None:
        if old and old.max_depth and not new.max_depth:
            self._journal.fail("make before break", f"{describe(new)} follows a recursive pin")
        if old and not new.is_everywhere and label_of(old) != label_of(new):
            self.on_pinned_again(old, new)
        if not self._is_requested(new.cid, label_of(new)):
            self._journal.check(
                old and _options(old) == _options(new),
                "no write is undone",
                f"{describe(new)} follows {describe(old) if old else 'a removal'} without a request",
            )
            self._journal.events["moves"] += 1
            if old and _begins_move(old, new):
                self.on_holder_added(old, new)

    def _check_removal(self, old: Pin) -> None:
        if self._is_requested(old.cid, ""):
            return
        written_at = next(write.began_at for write in self._writes if write.label == label_of(old))
        successors = self._replacements(old, written_at)
        if old.expire_at and (
            old.expire_at <= wall_clock() or self._known_limits.explains_expiry(old)
        ):
            self._journal.events["expires"] += 1
        elif successors:
            self.on_replaced(old, successors)
        else:
            checker = "nothing expires early" if old.expire_at else "no write is undone"
            self._journal.fail(checker, f"{describe(old)} was removed without a request")

    def _replacements(self, old: Pin, since: float) -> list[Write]:
        """Return the requests that replace ``old``, and that of the later version which its mark names."""
        writes = [w for w in self._writes if w.is_committed and w.ended_at >= since]
        chain = [w for w in writes if w.replaces == old.cid]
        for earlier in chain:  # The loop also visits the requests that it appends.
            chain.extend(w for w in writes if w.replaces == earlier.cid and w not in chain)
        return [w for w in chain if w.replaces == old.cid or w.cid == successor_of(old) != old.cid]


def _has(pin: Pin | None, peer: bytes) -> bool:
    return pin is not None and (pin.is_everywhere or peer in (pin.allocations or ()))


def _begins_move(old: Pin | None, new: Pin) -> bool:
    return (
        not old
        or label_of(old) != label_of(new)
        or not all(_has(old, p) for p in new.allocations or ())
    )


def _options(pin: Pin) -> tuple[object, ...]:
    return (
        label_of(pin),
        pin.replication_factor_min,
        pin.replication_factor_max,
        pin.expire_at,
        pin.max_depth,
    )
