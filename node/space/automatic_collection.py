"""Collects the garbage of this peer's IPFS daemon above ``gc_watermark``, or when its room is needed.

Invariants:

1. With a watermark, a collection is *due* if garbage is expected, and the repository is above the watermark
   or its disk is full. The repository's size is read only while garbage is expected.
2. Garbage is expected after an unpin, also one before a restart. It is also expected after a failed upload,
   and after pushes that no pin accounts for. After a collection that freed little, only an unpin counts.
   Unpinned copies of uploads cause a collection when they exceed 1 % of the repository, or after an hour.
   The pauses between collections without an unpin grow.
3. A collection keeps all guards of ``collection_rules``, and ends no pause of a failed pin or of healing.
4. No collection begins within ``QUIET_S`` after this peer gave up a moved copy, because the new copy may not
   be on disk yet. The same time passes after a start of this peer, and between two collections.
5. From shortly after a collection is due until it has ended, this peer keeps its moved copies. So
   invariant 4 holds until the daemon has collected, and steady moves or uploads cannot delay a collection.
   No copy is kept for a collection that is held back or waits for its retry.
6. While pins hold a collection back, only these pins are asked about. The next survey follows when none
   of them is at risk any more. The pauses between unsuccessful attempts grow.
7. A member that shares its IPFS daemon does not collect. It could not pause the other member's pins.
8. No collection runs while an upload through a Go member awaits its pin: see ``AwaitedPins``.
9. The collection of a managed Kubo is also due when it is *needed*: see ``node.account.needs``. A user may be
   waiting then. So there is no random delay, no pause between two collections, and only a short one before a
   retry. The time after a start passes only if a moved copy or an upload through Go may have preceded it.
10. The pins that wait for room fetch their root blocks again after each collection. A pin beyond a disk quota
    fetches even more. Without a request or other garbage, the growing pauses of invariant 2 therefore apply.
"""

import logging
import math
import secrets
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass
from pathlib import Path
from typing import Final, Protocol

import trio

from keys.peer_id import PeerID
from node.account.garbage import GarbageHint
from node.config.file_status import exists
from node.consensus import Consensus
from node.errors import IPFSError
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.repo_info import PeerGarbage, Refusal
from node.peers.directory import Directory
from node.rpc.errors import CALL_FAILED
from node.rpc.limits import MAX_LISTED_GARBAGE
from node.space.advice import HELD_BACK, why_held_back
from node.space.collection_rules import Facts, Reason, obstacle_to
from node.space.ipfs_space import IPFSSpace
from node.tracker.ownership.owned_pins import OwnedPins
from node.work.backoff import Backoff
from node.work.task import TaskFailed
from node.work.worker import Worker
from pinstate.cid import cid_text
from raft_over_libp2p.gate.identity import was_always_alone

# Operators select these lines with `--loglevel content:info`. The name of this module would hide them.
logger = logging.getLogger("node.content.upkeep.automatic_collection")

QUIET_S: Final = 60.0
"""Kubo does not sync new blocks, and Linux writes them to disk within about 35 s."""
CHECK_S: Final = 5.0
"""The pause between two checks whether a collection is due."""
MEASURE_S: Final = 15.0
"""The repository's size is read at most once in this time."""
_GATHER_S: Final = 10.0
"""The longest random delay before this peer keeps its moved copies. More pins may go meanwhile."""
_SPREAD_S: Final = 8.0
"""The longest random delay just before a collection, so that members do not begin at the same moment."""
_BLOCKED_CHECK_S: Final = 15.0
_PAUSES: Final = Backoff(10.0, 600.0)
"""The pauses after unsuccessful attempts."""
_NEEDED_PAUSE_S: Final = 20.0
"""The longest pause before a needed collection is tried again."""
_HOPEFUL_S: Final = 60.0
"""Requests for room are refused when the attempts have failed for this time. The upload that waits may be the
one that makes them fail."""
_PATIENCE: Final = Backoff(10.0, 240.0)
"""How long successive attempts wait for running uploads. New uploads wait meanwhile, and fail after
``ipfs_request_timeout``, which is 5 minutes by default."""
_REST_FACTOR: Final = 4
"""An attempt that took longer than ``QUIET_S`` is followed by a pause of this many times its duration."""
_VERIFY_PAUSE_S: Final = 3600.0
"""The copies are verified before a collection, but at most once in this time."""
_MAX_VERIFIED_BYTES: Final = 2**30
"""A larger repository cannot be verified before each collection, so it relies on the scrub."""
_UNPROMPTED_PAUSES: Final = Backoff(120.0, 86_400.0)
"""The pauses between collections that follow no unpin. A pin that is too large for the disk would otherwise
be fetched and collected again and again."""
_LITTLE: Final = 0.01
"""A collection has freed little if it removed at most this share of the repository."""
_SMALL_UPLOADS_S: Final = 3600.0
"""The temporary copies of small uploads cause at most one collection in this time."""
_BLOCK_BYTES: Final = 256 * 1024
"""The assumed size of a removed block. The size of a pebble repository does not fall at once."""
_UNPINNED_SHARE: Final = 0.05
"""Pushes count as garbage if the repository exceeds the size of its pins by this share."""
_NEW_BLOCKS: Final = 1
"""The blocks of a new repository, which has only the empty folder."""
_UNPINS: Final = GarbageHint.UNPIN | GarbageHint.PASSED_UPLOAD


class Collector(Protocol):
    """Surveys the members, and collects: see ``node.content.upkeep.garbage_collection``."""

    def late_upload(self) -> str: ...
    async def still_blocking(self, pins: Mapping[bytes, str]) -> dict[bytes, str]: ...
    async def verify_own_copies(self) -> None: ...
    async def collect_unattended(self, patience_s: float) -> PeerGarbage: ...


@dataclass(eq=False, repr=False)
class AutomaticCollection:
    """The task that frees space without a command."""

    _consensus: Consensus
    _directory: Directory
    _full_peers: Callable[[], Collection[PeerID]]
    _space: IPFSSpace
    _owned_pins: OwnedPins | None
    _ipfs: IPFSDaemon
    _collector: Collector
    _: KW_ONLY
    watermark: float | None
    """A percentage of the daemon's ``StorageMax``; 0 for off; None for needed collections only."""
    marker: Path | None
    """See ``Folder.collected``."""

    def __post_init__(self) -> None:
        self.obstacle = ""
        """Why a collection that is due does not run, for the operator."""
        self.tasks: tuple[Worker, ...] = ()
        self._account = account = self._space.account
        self._garbage = account.garbage
        self._blocking: Mapping[bytes, str] = {}
        self._has_failed = False
        self._unprompted_at, self._unprompted_s = -math.inf, 0.0
        """When a collection may be due although no pin was removed, and the latest pause until then."""
        self._uploaded_bytes = (0, 0)
        """``Activity.block_bytes`` at the last two collections. The last one kept the recent uploads."""
        self._blocked_attempts, self._last_blocker = 0, b""
        self._pause_s = 0.0
        self._retry_at = self._verify_at = self._measure_at = -math.inf
        self._started_at = self._needed_retry_at = -math.inf
        self._failing_since = math.inf
        self._may_have_moved = True
        """Whether this peer may have given up a moved copy just before its start."""
        self._quiet_from: float | None = None
        """When this task began, or its last collection ended."""
        self._is_marked = True
        """Whether ``marker`` may exist."""
        # An unpin removes the marker even if collections are off, because the next start may turn them on.
        self._garbage.unpins.listen(self._unmark)
        if (
            self.watermark != 0
            and self._owned_pins
            and self._ipfs.is_configured
            and not self._ipfs.is_store
        ):
            worker = Worker(
                "automatic-gc",
                self._step,
                errors=CALL_FAILED,
                interval_s=CHECK_S,
                has_failed_work=lambda: self._has_failed,
            )
            self.tasks = (worker,)
            if account.is_enforced:
                account.requests.asked.listen(self._note_request)
                account.pin_removed.listen(self._note_removal)
                account.changed.listen(worker.wake)
                self._offer()
        elif self.watermark:
            logger.warning("gc_watermark has no effect, because this peer does not pin on Kubo")

    @property
    def is_enabled(self) -> bool:
        """Whether this peer collects its garbage by itself."""
        return bool(self.tasks)

    @property
    def will_collect(self) -> bool:
        """Whether this peer is about to collect, provided that it is above its watermark."""
        can_run = self.is_enabled and not (self.obstacle or self._has_failed)
        return can_run and (self._is_needed() or self._expects_garbage(self._hints))

    def _note_request(self, missing_bytes: int) -> None:
        if missing_bytes <= self._garbage.estimate().most_bytes:
            self.tasks[0].wake()

    def _note_removal(self, cid: bytes) -> None:
        if cid in self._blocking:  # The next upload must not be refused because of this pin.
            self.tasks[0].wake()

    def _offer(self) -> None:
        """Tell the account until when senders without room may wait for this task."""
        if self._account.is_enforced:
            until = -math.inf if self.obstacle else self._failing_since + _HOPEFUL_S
            self._account.requests.served_until = until

    async def _step(self) -> float | None:
        if self._quiet_from is None:
            await self._recall_unpins()
        if not await self._is_due():
            self._forget_attempts()
            return None
        if not (sharer := self._sharer()):
            self._note_blocking(await self._collector.still_blocking(self._blocking))
        facts = Facts(
            sharer=sharer, blocking=self._blocking, late_upload=self._collector.late_upload()
        )
        if obstacle := obstacle_to(facts):
            self.obstacle = why_held_back(obstacle)
            self._offer()
            return None if obstacle.reason is Reason.LATE_UPLOAD else _BLOCKED_CHECK_S
        if trio.current_time() >= (self._needed_retry_at if self._is_needed() else self._retry_at):
            await self._linger(_random_s(_GATHER_S))
            async with self._ipfs.gate.copies_kept() as moved_at:
                await trio.sleep_until(max(moved_at, self._risky_start_at()) + QUIET_S)
                rested_s = trio.current_time() - (self._quiet_from or 0)
                await self._linger(max(0, QUIET_S - rested_s) + _random_s(_SPREAD_S))
                if await self._is_due() and not obstacle_to(Facts(sharer=self._sharer())):
                    await self._attempt()
        return None

    async def _linger(self, delay_s: float) -> None:
        """Wait for ``delay_s``, which guards no data, or until the collection is needed."""
        with trio.move_on_after(delay_s):
            while not self._is_needed():  # noqa: ASYNC110 - a need has several sources
                await trio.sleep(1 if self._account.is_enforced else math.inf)

    def _risky_start_at(self) -> float:
        """Return the time of this task's start, if that may have hidden a move or an upload through Go."""
        others = set(self._consensus.peers()) - {self._consensus.peer_id}
        has_go_member = not all(map(self._directory.keeps_uploads, others))
        is_risky = has_go_member or (self._may_have_moved and bool(others or self._had_others()))
        return self._started_at if is_risky else -math.inf

    def _had_others(self) -> bool:
        """Tell whether this sole member may have had other members just before its start."""
        is_new_log = not self._consensus.history().opened_index
        return is_new_log or not was_always_alone(self._consensus.status().core)

    # -- whether to collect

    def _is_needed(self) -> bool:
        """Tell whether a request, a waiting pin, the floor or a quota needs the space of the garbage."""
        account, hints = self._account, self._garbage.hints
        if not account.is_enforced:
            return False
        most_bytes = self._garbage.estimate().most_bytes
        if account.requests.needs_collection():
            return True
        has_rested = trio.current_time() >= (self._quiet_from or 0) + self._unprompted_s
        short_bytes = 1 if account.is_at_floor else account.waiting.shortage_bytes
        if short_bytes <= most_bytes and (has_rested or hints & ~GarbageHint.PUSH):
            return True
        return account.is_disk_full and most_bytes > 0 and (has_rested or bool(hints & _UNPINS))

    @property
    def _hints(self) -> GarbageHint:
        """The events that may have left garbage. During the backoff after a collection, only unpins count."""
        hints = self._garbage.hints if self.watermark else GarbageHint(0)
        return hints if trio.current_time() >= self._unprompted_at else hints & _UNPINS

    async def _is_due(self) -> bool:
        if self._is_needed():
            await self._ipfs.repo_stat()
            return self._is_needed()
        if not (self.watermark and (hints := self._hints)):
            return False
        if trio.current_time() >= self._measure_at:
            await self._space.repo_stat()
            self._measure_at = trio.current_time() + MEASURE_S
        if not self._expects_garbage(hints):
            return False
        account = self._account
        is_above = 0 < account.capacity_bytes * self.watermark <= account.size_bytes * 100
        return is_above or self._consensus.peer_id in self._full_peers()

    def _expects_garbage(self, hints: GarbageHint) -> bool:
        if self._ipfs.health.needs_restart and self._unprompted_at == math.inf:
            return False  # The unpins since the last collection have failed.
        if not self._have_uploads_added_up():
            hints &= ~GarbageHint.PASSED_UPLOAD
        if hints != GarbageHint.PUSH:
            return bool(hints)
        return (
            self._garbage.estimate().least_bytes or 0
        ) > _UNPINNED_SHARE * self._account.size_bytes

    def _have_uploads_added_up(self) -> bool:
        size_bytes = self._ipfs.activity.block_bytes - self._uploaded_bytes[0]
        waited_s = trio.current_time() - (self._quiet_from or 0)
        return size_bytes > _LITTLE * self._account.size_bytes or waited_s >= _SMALL_UPLOADS_S

    def _sharer(self) -> str:
        """Return the name of another member that uses this peer's IPFS daemon, or nothing."""
        own, directory = self._consensus.peer_id, self._directory
        ipfs_id = directory.latest(own).ipfs.id
        others = (peer for peer in self._consensus.peers() if ipfs_id and peer != own)
        sharers = (peer for peer in others if directory.latest(peer).ipfs.id == ipfs_id)
        return next(map(directory.name_of, sharers), "")

    # -- unpins before a restart

    async def _recall_unpins(self) -> None:
        began, is_empty = trio.current_time(), False
        if self._account.is_enforced:
            # A lost record also lists no copy, so only the repository proves that a member is new.
            with suppress(IPFSError):
                is_empty = len(await self._ipfs.some_blocks(_NEW_BLOCKS + 1)) <= _NEW_BLOCKS
        has_unpinned = self._owned_pins and await self._owned_pins.has_ever_unpinned()
        with suppress(OSError):
            self._is_marked = bool(self.marker and exists(self.marker))
            self._may_have_moved = not self._is_marked
        if has_unpinned and not self._is_marked:
            self._garbage.hints |= GarbageHint.UNPIN
        elif is_empty:
            self._may_have_moved = False
            self._mark()
        self._quiet_from = self._started_at = began

    def _mark(self) -> None:
        if self.marker and not self._garbage.hints & _UNPINS:
            self._is_marked = True
            with suppress(OSError):  # Without the file, the next start collects once more.
                self.marker.touch(mode=0o600)

    def _unmark(self) -> None:
        if self.marker and self._is_marked:
            with suppress(OSError):  # An unpin must go on. The next one tries again.
                self.marker.unlink(missing_ok=True)
                self._is_marked = False

    # -- collecting

    async def _attempt(self) -> None:
        """Collect, or note why that was refused. Raises ``TaskFailed`` and ``CALL_FAILED``."""
        began, self._has_failed = trio.current_time(), True
        self._pause_s, patience_s = _PAUSES.after(self._pause_s), _PATIENCE.after(self._pause_s)
        size_bytes = self._account.size_bytes
        try:
            if began >= self._verify_at and size_bytes <= _MAX_VERIFIED_BYTES:
                await self._collector.verify_own_copies()
                self._verify_at = began + _VERIFY_PAUSE_S
            follows_unpin = bool(self._garbage.hints & _UNPINS)
            result = await self._collector.collect_unattended(patience_s)
            if isinstance(result, Refusal) and (result.pins or self._collector.late_upload()):
                self._has_failed = False
                self._blocked_attempts += bool(result.pins)
                self._note_blocking(result.pins)
            elif result.error:
                raise TaskFailed(result.error)
            else:
                self._note_collected(len(result.removed), size_bytes, follows_unpin=follows_unpin)
        finally:
            took_s = trio.current_time() - began
            rest_s = _REST_FACTOR * took_s if took_s > QUIET_S else 0
            self._retry_at = trio.current_time() + max(self._pause_s, rest_s)
            self._needed_retry_at = trio.current_time() + min(self._pause_s, _NEEDED_PAUSE_S)
            self._failing_since = min(self._failing_since, began) if self._has_failed else math.inf
            self._offer()

    def _note_collected(self, blocks: int, size_bytes: int, *, follows_unpin: bool) -> None:
        is_counted = blocks < MAX_LISTED_GARBAGE
        count = f"{blocks}" if is_counted else f"at least {MAX_LISTED_GARBAGE}"
        logger.info("the automatic garbage collection has removed %s blocks", count)
        has_freed_little = is_counted and blocks * _BLOCK_BYTES <= _LITTLE * size_bytes
        self._uploaded_bytes = self._uploaded_bytes[1], self._ipfs.activity.block_bytes
        self._unprompted_s = 0 if follows_unpin else _UNPROMPTED_PAUSES.after(self._unprompted_s)
        self._quiet_from = now = trio.current_time()
        self._unprompted_at = math.inf if has_freed_little else now + self._unprompted_s
        self._forget_attempts()
        self._mark()

    def _forget_attempts(self) -> None:
        self._has_failed, self._pause_s, self._blocked_attempts = False, 0.0, 0
        self._failing_since = math.inf
        self._note_blocking({})

    def _note_blocking(self, pins: Mapping[bytes, str]) -> None:
        self._blocking, self.obstacle = pins, ""
        if obstacle := obstacle_to(Facts(blocking=pins)):
            self._last_blocker = next(iter(pins))
            self.obstacle = why_held_back(obstacle)
        elif self._blocked_attempts > 1:
            self.obstacle = (
                f"{HELD_BACK} its last {self._blocked_attempts} attempts found unfinished pins, such as "
                f"{cid_text(self._last_blocker)}; add no pins until it has run"
            )
        self._offer()


def _random_s(longest_s: float) -> float:
    return longest_s * int.from_bytes(secrets.token_bytes(2)) / 0xFFFF
