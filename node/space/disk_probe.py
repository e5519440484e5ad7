"""Finds out when the full disk of this peer's IPFS daemon has room again. Invariants:

1. A probe is one new block. Kubo stores all of a block or nothing, so a failed probe leaves no garbage.
2. A successful probe stays until the next garbage collection. ``block/rm`` would pause all pins.
3. After ``_FREE_PROBES`` such blocks, each further one doubles the pause. A collection ends that pause.
4. Only a full disk is probed. So pins that nobody provides cause no probe.
5. A daemon that needs a restart is not probed. It would store the block, but still refuse each pin.
6. A managed Kubo is not probed below its floor, because the block would take the room of Raft.
"""

import logging
import math
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from node.account.space import SpaceAccount
from node.config.file_status import exists
from node.errors import Cause, IPFSError
from node.ipfs.daemon import IPFSDaemon
from node.work.backoff import Backoff

# Operators select these lines with `--loglevel monitoring:info`. The name of this module would hide them.
logger = logging.getLogger("node.monitoring.disk_probe")

PAUSES: Final = Backoff(5.0, 60.0)
"""The pauses before the first probe. They grow if the disk is full again soon after a successful probe."""
_REPEATS: Final = Backoff(5.0, 10.0)
"""The pauses between the probes. They stay short, because no measurement shows when a quota is raised."""
_HURRIED_PAUSE_S: Final = 2.0
_PROBE_S: Final = 60.0
_FREE_PROBES: Final = 4


class DiskProbe:
    """The schedule of the probes, and a file that remembers a full disk across a restart of this peer."""

    def __init__(self, ipfs: IPFSDaemon, account: SpaceAccount, flag: Path | None) -> None:
        self._ipfs = ipfs
        self._account = account
        self._is_hurried = False
        self._flag = flag
        self._was_full = bool(flag and ipfs.is_configured and exists(flag))
        if self._was_full:
            account.set_disk_full()
        self._pause_s = self._first_pause_s = 0.0
        self._paused_at = self._succeeded_at = -math.inf
        self._restarts = 0
        """``IPFSDaemon.restarts`` when the disk became full, or at the latest probe."""
        self._relapses = 0
        """How often in a row a store was full again soon after a probe. Its probes store no block."""
        self._garbage: list[bytes] = []
        """The blocks of successful probes that the daemon may still have."""

    @property
    def due_at(self) -> float:
        """When :meth:`run` is to be called next."""
        if not self._was_full or self._account.is_at_floor:
            return math.inf
        return self._paused_at + (_HURRIED_PAUSE_S if self._is_hurried else self._pause_s)

    def hurry(self) -> None:
        """Probe a full disk soon, because somebody may have freed space."""
        self._is_hurried = self._account.is_disk_full

    def follow_disk(self) -> None:
        """Begin or end the probes if ``SpaceAccount.is_disk_full`` has changed."""
        if self._account.is_disk_full == self._was_full:
            return
        self._was_full, now = not self._was_full, trio.current_time()
        if self._was_full:
            logger.warning("the IPFS disk is full, so this member takes no new pins")
            self._restarts = self._ipfs.restarts
            is_relapse = now - self._succeeded_at < PAUSES.longest_s
            if self._ipfs.is_store:
                self._relapses = self._relapses + 1 if is_relapse else 0
            self._first_pause_s = PAUSES.after(self._first_pause_s if is_relapse else 0)
            self._paused_at, self._pause_s = now, self._first_pause_s
        else:
            logger.info("the IPFS disk has room again")
        # The peer's folder may be on the full disk. Without the file, the next refusal tells again.
        with suppress(OSError):
            if self._flag and self._was_full:
                self._flag.touch(mode=0o600)
            elif self._flag:
                self._flag.unlink()

    async def run(self) -> bool:
        """Probe the disk, and tell whether it has room. Raises ``IPFSError`` for any other failure."""
        self._is_hurried = False
        try:
            with trio.move_on_after(_PROBE_S):
                return await self._may_write() and await self._write()
            raise IPFSError(f"the IPFS daemon has not stored a block in {_PROBE_S:g} s")
        finally:
            self._paused_at, self._pause_s = trio.current_time(), _REPEATS.after(self._pause_s)

    async def _may_write(self) -> bool:
        if self._restarts != self._ipfs.restarts:
            self._restarts, self._ipfs.health.needs_restart = self._ipfs.restarts, False
        if self._ipfs.health.needs_restart:
            return False
        if len(self._garbage) >= _FREE_PROBES:
            gone = await self._ipfs.absent_among(self._garbage)
            self._garbage = [cid for cid in self._garbage if cid not in gone]
        excess = max(len(self._garbage), self._relapses) - _FREE_PROBES
        waited_s = trio.current_time() - self._succeeded_at
        return excess < 0 or waited_s >= PAUSES.longest_s * 2.0**excess

    async def _write(self) -> bool:
        try:
            self._garbage += await self._ipfs.probe_disk()
        except IPFSError as error:
            if Cause.NO_SPACE in error.causes:
                return False
            raise
        self._succeeded_at = trio.current_time()
        return True
