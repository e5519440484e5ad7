"""Pauses this peer's pins while the IPFS daemon removes blocks.

Kubo's ``pin/add`` and ``pin/update`` share a lock, and hold it while they fetch. A *removal*, which is
``repo/gc`` or ``block/rm``, needs that lock alone. While a removal waits for the lock, all new pins wait
behind it, even after its request is cancelled. ``repo/verify`` takes no lock. Invariants:

1. While the gate is closed, this peer runs no call that pins. One removal at a time closes the gate.
2. The gate closes only if no other removal waits in the daemon. Pausing a pin would let that removal
   run, and delete the pin's blocks.
3. A paused pin has not failed. It waits until the gate opens.
4. The daemon does not spare the blocks of a paused pin. So a caller that removes intact blocks must check
   ``unfinished`` after the gate has closed, and must wait for the uploads.
5. The gate also opens if a removal is cancelled. The daemon then runs the resumed pins after that removal.

The gate also knows what an automatic collection must wait for:

6. While ``uploads_held`` runs its block, no upload runs, and no block from another member is stored.
7. While ``keeps_copies`` is true, this peer begins to unpin no moved copy.
8. An upload whose blocks are all pinned can step aside. Invariants 4 and 6 then no longer count it.
"""

import math
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import (
    AbstractContextManager,
    ExitStack,
    asynccontextmanager,
    contextmanager,
)
from itertools import chain
from typing import Final

import trio

from node.errors import NO_CAUSE, Cause, IPFSError
from node.ipfs.awaited_pins import AwaitedPins
from raft_over_libp2p.deadlines import time_left_s

TURN_S: Final = 30.0
"""How long a removal waits for earlier removals."""
UPLOADS_S: Final = 10.0
"""How long a removal waits for the running uploads."""
GRACE_S: Final = 1.0
"""How long running pins may go on before they are paused. A paused pin reads its blocks again."""
PUSH_WAIT_S: Final = 45.0
"""How long blocks from another member wait for a collection. Their sender gives up after ``BLOCK_S``."""
MAX_WAITING_PUSHES: Final = 8
"""Further streams of blocks are refused at once, because each takes the place of a served stream."""
COLLECTING: Final = "the IPFS daemon is collecting its garbage"
"""The start of the error for an upload or a push. Other members look for this text, and try again."""
_IN_TRANSIT_S: Final = 0.5
"""How long the request of a cancelled removal may take to reach the daemon's lock."""
_UPLOAD_RUNS: Final = "an upload is running"
_EARLIER_REMOVAL: Final = "the IPFS daemon has not finished an earlier `repo gc` or `block rm`"


class DaemonBusy(IPFSError):
    """A removal or an upload was not started, because other work is in its way."""


class _Lane[T]:
    """Tracks running calls, such as all pins or all uploads, and can make new ones wait."""

    def __init__(self) -> None:
        self.calls: dict[T, float] = {}
        """When each running call began."""
        self.ended_at = -math.inf
        """When a call last ended."""
        self._closers = self._aside = 0
        self._waiting = trio.lowlevel.ParkingLot()

    @property
    def is_open(self) -> bool:
        return not self._closers

    @contextmanager
    def running(self, call: T) -> Iterator[None]:
        self.calls[call] = trio.current_time()
        try:
            yield
        finally:
            del self.calls[call]
            self.ended_at = trio.current_time()
            if self.is_empty:
                self._waiting.unpark_all()

    @property
    def is_empty(self) -> bool:
        return len(self.calls) <= self._aside

    @contextmanager
    def one_aside(self) -> Iterator[None]:
        self._aside += 1
        self._waiting.unpark_all()
        try:
            yield
        finally:
            self._aside -= 1

    @contextmanager
    def closed(self) -> Iterator[None]:
        self._closers += 1
        try:
            yield
        finally:
            self._closers -= 1
            self._waiting.unpark_all()

    async def until_open(self) -> None:
        while not self.is_open:
            await self._waiting.park()

    async def until_empty(self) -> None:
        while not self.is_empty:
            await self._waiting.park()


class PinGate:
    """The gate of one IPFS daemon."""

    def __init__(self, pass_lock: Callable[[], Awaitable[None]], upload_wait_s: float) -> None:
        """``pass_lock`` returns when no removal runs or waits in the daemon."""
        self._pass_lock = pass_lock
        self.upload_wait_s = upload_wait_s
        """How long an upload waits for a collection."""
        self.awaited_pins = AwaitedPins()
        self.planned: Callable[[], Sequence[bytes]] = tuple
        """Returns the CIDs of the new pins, also before their call begins. The tracker sets this."""
        self._turn = trio.Semaphore(1)
        self._pins, self._uploads = _Lane[trio.CancelScope](), _Lane[object]()
        self._pushes, self._releases = _Lane[object](), _Lane[object]()
        self._waiting_pushes = _Lane[object]()
        self._unfinished: dict[object, Sequence[bytes]] = {}
        self._opened_at = -math.inf

    @property
    def unfinished(self) -> list[bytes]:
        """The CIDs of the pins that run, are paused, or are planned."""
        return list(dict.fromkeys(chain(*self._unfinished.values(), self.planned())))

    @property
    def open_for_s(self) -> float:
        """The time since pins were last paused."""
        return trio.current_time() - self._opened_at if self._pins.is_open else 0

    @property
    def uploaded_at(self) -> float:
        """The time at which the last upload or block transfer to this peer ended; now if one is running."""
        lanes = (self._uploads, self._pushes)
        return max(trio.current_time() if lane.calls else lane.ended_at for lane in lanes)

    @contextmanager
    def pinning(self, cids: Sequence[bytes]) -> Iterator[None]:
        """List ``cids`` as unfinished during the block, which calls :meth:`attempt`."""
        self._unfinished[key := object()] = cids
        try:
            yield
        finally:
            del self._unfinished[key]

    async def attempt(self, pin: Callable[[], Awaitable[None]]) -> bool:
        """Call ``pin``. If the gate prevents or cancels that, wait until it opens, and return False."""
        if self._pins.is_open:
            with trio.CancelScope() as scope, self._pins.running(scope):
                await pin()
                return True
        await self._pins.until_open()
        return False

    async def until_uploads_may_run(self) -> None:
        """Wait until no garbage collection blocks uploads. Raises ``DaemonBusy`` after ``upload_wait_s``."""
        with _in_time(self.upload_wait_s, COLLECTING, Cause.COLLECTING):
            await self._uploads.until_open()

    @asynccontextmanager
    async def uploading(self) -> AsyncIterator[None]:
        """Protect the unpinned blocks of an upload during the block. Raises ``DaemonBusy``."""
        await self.until_uploads_may_run()
        with self._uploads.running(object()):
            yield

    def upload_aside(self) -> AbstractContextManager[None]:
        """Let collections go past the caller's upload during the block, which waits for a collection.

        Otherwise two members whose uploads need each other's room would both wait in vain. The caller is
        within :meth:`uploading`, and has one such block at a time. A collection may outlast the block, so
        a pin must cover all content of the upload until the upload ends.
        """
        return self._uploads.one_aside()

    @asynccontextmanager
    async def receiving(self) -> AsyncIterator[None]:
        """Let the block store what another member sends. Raises ``DaemonBusy``."""
        wait_s = PUSH_WAIT_S if len(self._waiting_pushes.calls) < MAX_WAITING_PUSHES else 0
        with self._waiting_pushes.running(object()), _in_time(wait_s, COLLECTING, Cause.COLLECTING):
            await self._pushes.until_open()
        with self._pushes.running(object()):
            yield

    @asynccontextmanager
    async def uploads_held(self, *, patience_s: float, commit_s: float) -> AsyncIterator[None]:
        """Let new uploads and pushes wait during the block. Pins go on.

        The block begins when the running ones have ended, and ``commit_s`` after the last push.

        Raises:
            DaemonBusy: an upload, or a transfer of blocks from another member, outlasts ``patience_s``.

        """
        lanes = (lane for lane in (self._uploads, self._pushes) if not lane.is_empty)
        began = min((min(lane.calls.values()) for lane in lanes), default=math.inf)
        if trio.current_time() - began > patience_s:  # The others would probably wait in vain.
            raise DaemonBusy(f"{_UPLOAD_RUNS}; try again later")
        with self._uploads.closed():
            # The uploads of two collecting members may need each other's daemons, so pushes go on here.
            deadline = trio.current_time() + patience_s
            with _in_time(patience_s, _UPLOAD_RUNS):
                await self._uploads.until_empty()
            with self._pushes.closed():
                with _in_time(time_left_s(deadline), _UPLOAD_RUNS):
                    await self._pushes.until_empty()
                await trio.sleep_until(self._pushes.ended_at + commit_s)
                yield

    # -- unpins

    def releasing(self) -> AbstractContextManager[None]:
        """Let the block unpin moved copies. The caller checks ``keeps_copies`` first."""
        return self._releases.running(object())

    @property
    def keeps_copies(self) -> bool:
        """Whether moved copies must stay for now."""
        return not self._releases.is_open

    async def until_copies_may_go(self) -> None:
        """Wait while ``keeps_copies`` is true, which is at most as long as one collection takes."""
        await self._releases.until_open()

    @asynccontextmanager
    async def copies_kept(self) -> AsyncIterator[float]:
        """Keep all moved copies during the block. Yield the time at which this peer last unpinned one.

        Raises:
            DaemonBusy: a running unpin has not ended in time.

        """
        with self._releases.closed():
            with _in_time(TURN_S, "the IPFS daemon has not finished an unpin"):
                await self._releases.until_empty()
            yield self._releases.ended_at

    # -- removals

    async def wait_for_removals(self) -> None:
        """Wait until the daemon has ended its removals, also cancelled ones. Raises ``IPFSError``."""
        with _in_time(TURN_S, _EARLIER_REMOVAL):
            await self._pass_lock()

    @asynccontextmanager
    async def closed(self, *, waits_for_uploads: bool) -> AsyncIterator[None]:
        """Pause all pins during the block, which sends a removal.

        Raises:
            DaemonBusy: an earlier removal or an upload has not ended in time.
            IPFSUnavailable: the daemon does not answer.

        """
        with ExitStack() as held:
            with _in_time(TURN_S, _EARLIER_REMOVAL):
                await self._turn.acquire()
            held.callback(self._turn.release)
            if waits_for_uploads:  # The pins stay open meanwhile, because each upload makes one.
                held.enter_context(self._uploads.closed())
                with _in_time(UPLOADS_S, _UPLOAD_RUNS):
                    await self._uploads.until_empty()
            await self.wait_for_removals()
            held.enter_context(self._pins.closed())
            for scope in self._pins.calls:
                scope.relative_deadline = GRACE_S
            try:
                await self._pins.until_empty()
                yield
            except trio.Cancelled, BaseExceptionGroup:
                with trio.CancelScope(shield=True):
                    await trio.sleep(_IN_TRANSIT_S)
                raise
            finally:
                self._opened_at = trio.current_time()


@contextmanager
def _in_time(timeout_s: float, obstacle: str, cause: Cause = NO_CAUSE) -> Iterator[None]:
    with trio.move_on_after(timeout_s) as waiting:
        yield
    if waiting.cancelled_caught:
        raise DaemonBusy(f"{obstacle}; try again later", cause)
