"""The disk of a managed member, and its supervisor: syncs, power failures and the search for torn files."""

from __future__ import annotations

import sqlite3
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from node.config import Folder
from node.kubo.block_files import MAX_SINGLE_FILES
from node.kubo.durability import Durability
from pinstate.cid import cid_text
from tests.simulation.content.profiles import QUICK_SYNC_S
from tests.support.kubo.block_files import ModelFiles
from tests.support.kubo.blockstore import TEARS

if TYPE_CHECKING:
    from tests.simulation.content.machine import Machine, Process

_CHECK_S = 2
"""How often the supervisor looks for a failed sync."""
_UNDONE_TRANSACTIONS = 16
"""The most transactions of the record that a power failure undoes."""


class ManagedDisk:
    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._kubo = machine.kubo
        self._kubo.leave_syncs_to_peer()
        self._rng = machine.cluster.rng
        self._note = machine.cluster.journal.note
        self.sync_s: float | None = None
        """A scenario's time for each sync."""
        self.tears: tuple[str, ...] = (*TEARS, "", "")
        """What may become of an unsynced block. An empty text leaves it intact."""
        self.fails_next_sync = False
        """Whether the next sync fails that has any block to write."""
        self.must_restart = False
        """Whether the supervisor is to restart Kubo in an orderly way."""
        self._files: ModelFiles | None = None
        self._records: deque[bytes] = deque(maxlen=_UNDONE_TRANSACTIONS)
        """The record of pins before each of its latest transactions that are not durable."""

    # -- the supervisor

    @asynccontextmanager
    async def supervising(self, process: Process) -> AsyncIterator[Durability]:
        """Do for one run of the member what ``ManagedKubo`` does. Kubo outlives that run."""
        durability = Durability()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(durability.run)
            if not (self._kubo.is_held_back or process.has_crashed):
                self._start_kubo(durability)
            nursery.start_soon(self._restart_kubo_on_demand, process, durability)
            yield durability
            nursery.cancel_scope.cancel()
        await durability.end()
        if not process.has_crashed:
            self.sync_record()  # SQLite does so when it closes the file.

    async def _restart_kubo_on_demand(self, process: Process, durability: Durability) -> None:
        kubo = self._kubo
        while not process.has_crashed:
            if durability.error or self.must_restart:
                self._note(self._machine, "stops its Kubo", durability.error)
                if process.backend:
                    process.backend.ipfs.health.planned_stops += 1
                self.must_restart, kubo.is_held_back = False, True
                kubo.restart()
                await durability.end()
            if kubo.is_held_back:
                await trio.sleep(self._rng.choice([0.1, 1, 5]))
                if not process.has_crashed:
                    self._start_kubo(durability)
            await trio.sleep(_CHECK_S)

    def _start_kubo(self, durability: Durability) -> None:
        kubo, old = self._kubo, self._files
        if kubo.unwritten:
            self._tear(list(kubo.unwritten))
            kubo.is_held_back = True
        if kubo.is_held_back:
            if not (old and old.is_synced) and (torn := kubo.remove_torn()):
                self._note(self._machine, "removes torn files", " ".join(map(cid_text, torn)))
            kubo.restart()
            kubo.is_held_back = False
        if durability.has_failed:
            kubo.take_syncs_back()
            self._note(self._machine, "leaves the syncs to its Kubo")
            old.close(is_synced=True)
            durability.begin(None)
            return
        kubo.leave_syncs_to_peer()
        self._files = ModelFiles(kubo, self._flush, MAX_SINGLE_FILES)
        durability.begin(self._files)

    def kill(self) -> None:
        """Take note that the member has crashed. The kernel still has the unsynced data."""
        if self._files:
            self._files.is_killed = True

    async def _flush(self, is_syncfs: bool) -> bool:
        cluster, files, records = self._machine.cluster, self._files, list(self._records)
        has_failed = self.fails_next_sync and bool(self._kubo.unsynced) and not files.is_killed
        self.fails_next_sync &= not has_failed
        is_calm = trio.current_time() > cluster.calm_since
        longest_s = QUICK_SYNC_S if is_calm else cluster.profile.sync_s
        await trio.sleep(self.sync_s or self._rng.random() ** 3 * longest_s)
        if has_failed:
            self._note(self._machine, "fails to sync")
        elif is_syncfs and not files.is_killed:
            while self._records and any(self._records[0] is each for each in records):
                self._records.popleft()
        return not has_failed

    # -- the record of pins

    def before_transaction(self, record: sqlite3.Connection, *, is_durable: bool) -> None:
        if is_durable:
            self.sync_record()
        elif self._machine.cluster.profile.undoes_record:
            with suppress(
                sqlite3.ProgrammingError
            ):  # The record is closed, so the transaction fails.
                image = record.serialize()
                if not self._records or image != self._records[-1]:
                    self._records.append(image)

    def sync_record(self) -> None:
        self._records.clear()

    def _undo_transactions(self, count: int) -> None:
        machine = self._machine
        path = Folder(machine.folder).ipfs_pins
        before = _recorded(path)
        for suffix in ("-wal", "-shm"):
            path.with_name(path.name + suffix).unlink(missing_ok=True)
        path.write_bytes(self._records[-count])
        lost = before - _recorded(path)
        self._note(
            machine, "loses transactions", f"{count}: {' '.join(map(cid_text, sorted(lost)))}"
        )

    # -- a power failure

    def cut_power(self, down_s: float = 1, *, undone: int | None = None) -> None:
        """End the member and its Kubo. The record loses up to ``undone`` transactions, or a random number."""
        machine = self._machine
        self._note(machine, "loses power", f"with {len(self._kubo.unsynced)} unsynced blocks")
        machine.crash(down_s)
        if (
            self._files
        ):  # Kubo outlives an orderly stop only in the simulation, and may have written since.
            self._files.is_synced = False
        self._kubo.is_held_back = True
        self._kubo.restart()
        self._tear(list(self._kubo.unsynced))
        if undone is None:
            undone = self._rng.choice([0, self._rng.randint(1, 4), _UNDONE_TRANSACTIONS])
        if count := min(undone, len(self._records)):
            self._undo_transactions(count)
        self.sync_record()

    def _tear(self, cids: list[bytes]) -> None:
        kinds = {cid: self._rng.choice(self.tears) for cid in cids}
        if lost := self._kubo.lose_unsynced(kinds):
            text = ", ".join(f"{cid_text(cid)} {kinds[cid]}" for cid in lost)
            self._note(self._machine, "loses unsynced blocks", text)
            self._machine.cluster.damage.note_torn(self._machine, lost)


def _recorded(path: Path) -> set[bytes]:
    with closing(sqlite3.connect(path)) as record:
        return {cid for (cid,) in record.execute("SELECT cid FROM pins")}
