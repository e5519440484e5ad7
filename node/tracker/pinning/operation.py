"""The state machine of a pin or an unpin that a tracker has not finished.

``State`` tells who has the operation, and ``_NEXT`` lists its transitions. A pin also remembers two things
from one state to the next: the ``Supply`` of its blocks, and the ``Failure`` of its last attempt. Invariants:

1. Only the methods of ``Operation`` write its fields. The status follows from them.
2. Only a taken operation can be interrupted. It then stays interrupted until the scheduler replaces it, so
   no late result can hide that the pinset requires something else.
3. A failed operation has a ``Failure``, which always comes with an error. A running one has no ``Failure``.
4. A pin that has failed as ``INCOMPLETE`` has a slow supply, so its retry holds up no new pin.
5. Success is no state. The scheduler forgets the operation.
"""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import KW_ONLY, dataclass, field, fields
from enum import IntEnum, auto
from operator import attrgetter
from time import time_ns
from typing import Any, Final

import msgspec
import trio

from node.errors import NO_CAUSE, Cause
from node.tracker.interface import TrackerStatus
from pinstate.pin import Pin
from pinstate.pin_protobuf import decode_pin, encode_pin

logger = logging.getLogger(__name__)

_MAX_DAEMON_STOPS: Final = 3
_UNSEARCHED: Final = ", or the daemon has not searched for it yet; `pin recover CID` starts that"


class State(IntEnum):
    """Who has an operation."""

    QUEUED = auto()
    """It waits for a batch, a worker, its root block or its evidence."""
    BATCHED = auto()
    """A batch has taken it. Users still see it as queued, because the batch may only pass it on."""
    RUNNING = auto()
    """A worker has taken it."""
    BATCH_INTERRUPTED = auto()
    RUN_INTERRUPTED = auto()
    FAILED = auto()
    """It waits for a retry."""


class Supply(IntEnum):
    """How the blocks of a pin arrive. Each kind has its own workers, so that it holds up no other kind."""

    USUAL = auto()
    SLOW = auto()
    """The pin has failed before, or fetched nothing while others waited."""
    NO_ROOT = auto()


class Failure(IntEnum):
    """How an attempt has failed."""

    REFUSED = auto()
    """The next attempt clears the error when it begins."""
    INCOMPLETE = auto()
    """A block below the root did not arrive. The next attempt shows the error until it gets further."""


_NEXT: Final = {
    State.QUEUED: {State.QUEUED, State.BATCHED, State.RUNNING, State.FAILED},
    State.BATCHED: {State.QUEUED, State.BATCH_INTERRUPTED},
    State.RUNNING: {State.QUEUED, State.RUN_INTERRUPTED, State.FAILED},
    State.FAILED: {State.QUEUED},
}
_INTERRUPTED: Final = frozenset({State.BATCH_INTERRUPTED, State.RUN_INTERRUPTED})
_AT_WORKER: Final = frozenset({State.RUNNING, State.RUN_INTERRUPTED})
_TAKEN: Final = _INTERRUPTED | {State.BATCHED, State.RUNNING}
_DECODER: Final = msgspec.msgpack.Decoder(
    tuple[tuple[State, Supply, Failure | None, Cause], bytes | None, list[Any]]
)


@dataclass(slots=True, eq=False)
class Operation:
    """A pin or an unpin. After a transition that changes its error, call ``Operations.save``.

    :meth:`encode` gives the fields before ``KW_ONLY`` to msgpack as they are. Times are on trio's clock.
    """

    cid: bytes
    is_pin: bool
    is_priority: bool = False
    """Whether it is a new pin that has not failed often."""
    attempts: int = 0
    error: str = ""
    """Why the last attempt has failed, or why the operation makes no progress."""
    has_late_root: bool = False
    """Whether this pin had to wait for its root block. If so, its other blocks are probably missing, too."""
    daemon_stops: int = 0
    """The number of attempts in a row during which the IPFS daemon has stopped."""
    most_blocks: int = 0
    """The highest block count of all attempts. An attempt that passes it resets ``daemon_stops``."""
    moved_time: float = 0
    """When this peer learned of ``moved``. Earlier verifications do not count."""
    confirmed_time: float = 0
    """When the holders of the moved pin confirmed it."""
    blocks: int = 0
    """The block count that an attempt must pass to make progress."""
    progress_time: float | None = None
    """When the first attempt began or the last new block arrived."""
    is_held: bool = False
    """Whether the IPFS daemon has the content, as far as the tracker knows. The daemon has listed it
    since this pin was queued, or held it for the previous version of the pin."""
    _: KW_ONLY
    since: int = field(default_factory=time_ns)
    """When the status began, in nanoseconds since 1970."""
    pin: Pin | None = None
    """The pin that a worker makes."""
    moved: Pin | None = None
    """For an unpin: the version of the pin that is allocated to others, or None if it was removed."""
    state: State = field(default=State.QUEUED, init=False)
    supply: Supply = field(default=Supply.USUAL, init=False)
    failure: Failure | None = field(default=None, init=False)
    """Set from the failure of an attempt until a retry begins."""
    causes: Cause = field(default=NO_CAUSE, init=False)
    """The causes of ``error``."""
    _scope: trio.CancelScope | None = None

    # -- what follows from the state

    @property
    def is_taken(self) -> bool:
        """Whether a worker or a batch has it."""
        return self.state in _TAKEN

    @property
    def must_repeat(self) -> bool:
        """Whether it was interrupted."""
        return self.state in _INTERRUPTED

    @property
    def has_failed(self) -> bool:
        """Whether it ended with an error."""
        return self.state is State.FAILED

    @property
    def lacks_root(self) -> bool:
        """Whether it waits for its root block, or has failed during that wait."""
        return self.supply is Supply.NO_ROOT

    @property
    def may_kill_daemon(self) -> bool:
        """Whether this pin must not be repeated merely because the IPFS daemon has restarted."""
        return self.daemon_stops >= _MAX_DAEMON_STOPS

    @property
    def is_error(self) -> bool:
        """Whether users see an error status."""
        return bool(self.error) and (self.is_pin or self.has_failed)

    @property
    def awaits_worker(self) -> bool:
        """Whether it is queued or in a batch."""
        return not (self.state in _AT_WORKER or self.has_failed)

    @property
    def status(self) -> TrackerStatus:
        """The status for users. A pin that failed stays an error until a retry makes progress."""
        if self.is_error:
            return TrackerStatus.PIN_ERROR if self.is_pin else TrackerStatus.UNPIN_ERROR
        if self.state in _AT_WORKER:
            return TrackerStatus.PINNING if self.is_pin else TrackerStatus.UNPINNING
        return TrackerStatus.PIN_QUEUED if self.is_pin else TrackerStatus.UNPIN_QUEUED

    @property
    def is_queued_pin(self) -> bool:
        """Whether this operation is a pin that waits for a worker, with no error from an earlier attempt."""
        return self.is_pin and not self.error and self.state not in _AT_WORKER

    @property
    def is_check(self) -> bool:
        """Whether this pin is expected to find its content pinned. It then hides no copy."""
        return self.is_held and not self.error

    # -- transitions

    def take_over(self, old: Operation, *, keeps_error: bool) -> None:
        """Let this new pin go on from the pin ``old``. See ``Scheduler.plan`` for ``keeps_error``."""
        self.attempts, self.has_late_root = old.attempts, old.has_late_root
        self.daemon_stops, self.most_blocks = old.daemon_stops, old.most_blocks
        if old.supply is Supply.SLOW or (old.error and not old.lacks_root):
            self.supply = Supply.SLOW
        if old.failure is not Failure.REFUSED:
            self._set_error(old.error, old.causes)
            self.blocks, self.progress_time = old.blocks, old.progress_time
        elif keeps_error:
            self._set_error(old.error, old.causes, old.failure)

    def enter_batch(self, pin: Pin | None = None) -> None:
        """Give the operation to a batch. With ``pin``, the batch begins to make that pin."""
        self._enter(State.BATCHED)
        if pin is not None:
            self.pin = pin
            self._drop_kept_error()

    def leave_batch(self) -> None:
        """Take the operation back from a batch that has not finished it."""
        self._enter(State.QUEUED)

    @contextmanager
    def running(self, pin: Pin | None) -> Iterator[None]:
        """Give the operation to a worker. :meth:`interrupt` cancels the block."""
        self._enter(State.RUNNING)
        self.pin, self.since = pin, time_ns()
        self._drop_kept_error()
        # Until a pin fails, the wait for its root belongs to the attempt that has missed it.
        self.attempts += not (self.lacks_root and self.attempts and not self.error)
        if self.lacks_root:
            self.error = self.error.removesuffix(_UNSEARCHED)
        elif pin and (self.progress_time is None or not (self.supply is Supply.SLOW or self.error)):
            self.progress_time, self.blocks = trio.current_time(), 0
        with trio.CancelScope() as self._scope:
            yield
        self._scope = None

    def interrupt(self) -> None:
        """Require that the taken operation is repeated.

        A pin is cancelled. An unpin ends first: the daemon could still carry out a cancelled one, after
        the pin that follows.
        """
        self._enter(State.RUN_INTERRUPTED if self.state in _AT_WORKER else State.BATCH_INTERRUPTED)
        if self._scope is not None and self.is_pin:
            self._scope.cancel()

    def give_way(self) -> None:
        """Interrupt a pin that fetches nothing while others wait for its worker."""
        self.supply = Supply.SLOW
        self.interrupt()

    def await_root(self) -> None:
        """Queue this pin for its root block."""
        self._enter(State.QUEUED)
        self.supply, self.since, self.is_held = Supply.NO_ROOT, time_ns(), False
        self.blocks = self.daemon_stops = 0
        if self.progress_time is None:
            self.progress_time = trio.current_time()

    def renew(self, *, got_root: bool = False) -> None:
        """Forget that this pin has stalled or failed, so that it starts again like a new one."""
        self.supply, self.progress_time = Supply.USUAL, None
        self.has_late_root |= got_root
        self._set_error("")
        if self.is_taken:
            self.interrupt()
        elif self.has_failed:
            self._enter(State.QUEUED)
            self.since = time_ns()

    def fail(self, error: str, causes: Cause = NO_CAUSE, how: Failure = Failure.REFUSED) -> None:
        """End the attempt with ``error``."""
        self._enter(State.FAILED)
        self.is_held = False
        self._set_error(error or "the IPFS daemon gave no reason", causes, how)
        self.since = time_ns()
        if how is Failure.INCOMPLETE:
            self.supply = Supply.SLOW

    def meet_outage(self, *, has_daemon_stopped: bool, deaths: int = 0) -> None:
        """Repeat the attempt after the outage, unless it may be the cause. Pebble exits at a bad block.

        ``deaths`` is how often this pin has crashed the daemon, in attempts and verifications together.
        """
        self.is_held = False
        self.daemon_stops = max(self.daemon_stops + (self.is_pin and has_daemon_stopped), deaths)
        if self.may_kill_daemon:
            count = self.daemon_stops
            self.fail(f"the IPFS daemon has stopped during {count} attempts; read its log")
        else:
            self.interrupt()

    def _enter(self, state: State) -> None:
        if self.state not in _INTERRUPTED:
            if state not in _NEXT[self.state]:
                # This is a bug, but it concerns one pin. An exception would end a peer that also votes,
                # and a refusal would leave the operation with the wrong owner. So the transition is made.
                logger.error("a pin operation must not go from %r to %r", self.state, state)
            self.state = state

    # -- news that leaves the state as it is

    def note_wait(self, reason: str, causes: Cause = NO_CAUSE) -> None:
        """Show why the operation makes no progress, unless it shows the error of a failed attempt."""
        if self.failure is None:
            is_unsearched = self.is_pin and not self.attempts
            self._set_error(reason + _UNSEARCHED if is_unsearched else reason, causes)

    def note_blocks(self, blocks: int, since_removal_s: float) -> float | None:
        """Note the block count of the running pin. Return how long it has stood still; None at progress."""
        now = trio.current_time()
        if blocks > self.most_blocks:
            self.most_blocks, self.daemon_stops = blocks, 0
        # A pin that resumes counts from 0 again. After an error, only further blocks are progress.
        has_resumed = blocks < self.blocks and not self.error
        if blocks > self.blocks or has_resumed or self.progress_time is None:
            self.blocks, self.progress_time = blocks, now
            self.note_wait("")
            return None
        if blocks < self.blocks and (since_removal_s < now - self.progress_time or not blocks):
            # The blocks of earlier attempts may be gone, so the next block is progress.
            self.blocks, self.progress_time = blocks, now
        return min(now - self.progress_time, since_removal_s)

    def note_stop_in_pull(self) -> None:
        """Count a stop of the IPFS daemon during a pull like one during the first attempt."""
        self.daemon_stops = max(self.daemon_stops, 1)

    def note_daemon_survived(self) -> None:
        """Note that the IPFS daemon has outlasted a whole attempt."""
        self.daemon_stops = 0

    def note_listing(self, *, is_held: bool) -> None:
        """Note whether the IPFS daemon has the content of this pin."""
        self.is_held = is_held
        if is_held:
            self._drop_kept_error()

    def note_evidence(self) -> None:
        """Note that this unpin has just got its evidence."""
        self.confirmed_time = trio.current_time()

    def _drop_kept_error(self) -> None:
        if self.failure and not self.has_failed:
            self._set_error("")

    def _set_error(self, error: str, causes: Cause = NO_CAUSE, how: Failure | None = None) -> None:
        self.error, self.causes, self.failure = error, causes, how

    # -- on disk

    def encode(self) -> bytes:
        """Return what :meth:`decode` needs of an operation that is not taken."""
        named = self.state, self.supply, self.failure, self.causes
        return msgspec.msgpack.encode([named, self.moved and encode_pin(self.moved), _plain(self)])

    @classmethod
    def decode(cls, cid: bytes, since: int, details: bytes) -> Operation:
        """Return a copy of the operation that was encoded as ``details``."""
        named, moved, plain = _DECODER.decode(details)
        copy = cls(
            cid, *plain, since=since, moved=None if moved is None else decode_pin(moved, cid)
        )
        copy.state, copy.supply, copy.failure, copy.causes = named
        return copy


_plain: Final = attrgetter(*(each.name for each in fields(Operation)[1:] if not each.kw_only))
"""Returns the positional fields of an ``Operation``, except its CID."""
