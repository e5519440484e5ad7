"""One machine: its files, the process that runs on it, and what has really happened to them."""

from __future__ import annotations

import math
import traceback
from typing import TYPE_CHECKING

import trio

from raft_over_libp2p import ClusterExists, Configuration, DiskFull, LogForked, Raft, ServerID
from raft_over_libp2p.core.membership import PlacedConfiguration
from raft_over_libp2p.errors import FilesLost
from raft_over_libp2p.storage.cluster_store import ClusterFiles, ClusterRecord
from raft_over_libp2p.storage.filesystem import read_file, replace_file
from tests.simulation.server.history import History, Ledger
from tests.simulation.server.seams import CURRENT_HOST, Host
from tests.support.raft.fake_filesystem import FakeFileSystem

if TYPE_CHECKING:
    from tests.simulation.server.cluster import Cluster

FOLDER = "/raft"
MEMBER_FILE = f"{FOLDER}.member"
STOPS = ("shutdown", "cancel", "leave")
_STOP_S = 2.0
"""Enough for the last writes. A transfer of leadership may take an election timeout before them."""


class Process:
    """One call of ``Raft.serve``. After a crash it runs to its end, but has no effect any more."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.history = server.history
        self.host = Host(server.cluster.network, server.id, server.files)
        self.ledger = Ledger(self._on_state)
        self.raft: Raft[int, int] | None = None
        self.started_at = trio.current_time()
        self.ended_at = math.inf
        self.has_crashed = False
        self.has_first_change = False
        self.scope = trio.CancelScope()
        self._journal = server.cluster.journal
        self._leave = trio.Event()
        self._ended = trio.Event()

    def _on_state(self, values: tuple[int, ...]) -> None:
        if not self.has_crashed and values != self.server.recovered_values:
            self.history.applied(self.server.id, values)
            shown = self.server.shown_writes
            shown[self.history] = max(shown.get(self.history, 0), len(values))

    async def _check_first_change(self) -> None:
        """Check that a subscriber gets no state that lacks writes of this server's earlier processes."""
        server = self.server
        before = server.shown_writes.get(self.history, 0)
        change = await anext(self.raft.changes(lambda: len(self.ledger.values)), None)
        self.has_first_change = True
        if change and not self.has_crashed:
            self._journal.check(
                change.state >= before,
                "a restart removes nothing",
                f"{server.id} showed {change.state} writes first, and had applied {before}",
            )

    async def run(self) -> None:
        server = self.server
        CURRENT_HOST.set(self.host)
        try:
            with self.scope:
                async with Raft.serve(
                    self.host, FOLDER, self.ledger, founders=server.founders, config=server.config
                ) as self.raft:
                    self.raft.judge_conditions_by(self.ledger.has_length)
                    async with trio.open_nursery() as nursery:
                        nursery.start_soon(self._check_first_change)
                        await self._leave.wait()
                        nursery.cancel_scope.cancel()
        except* Exception as errors:  # noqa: BLE001 - the checks judge every error
            if not self.has_crashed:
                for error in errors.exceptions:
                    self._judge(error)
        finally:
            if not self.has_crashed:
                self.ended_at = trio.current_time()
                server.forget_process()
                self.host.is_up = server.cluster.profile.keeps_host
            self._ended.set()

    def _judge(self, error: Exception) -> None:
        server = self.server
        self._journal.note(server.id, f"ends with {type(error).__name__}", error)
        if isinstance(error, ClusterExists):
            self._journal.check(server.has_lost, "no false loss", f"{server.id}: {error}")
            server.refusal = str(error)
        elif (isinstance(error, LogForked) and server.is_witness) or (
            "contains a cluster of one" in str(error) and server.is_foreign
        ):
            server.refusal = str(error)
        elif isinstance(error, FilesLost):
            is_expected = server.may_lack_files and "can start on them" in str(error)
            self._journal.check(is_expected, "no server fails", f"{server.id}: {error}")
        elif not isinstance(error, DiskFull) or (self.raft and self.raft.last_index > 1):
            self._journal.fail("no server fails", "".join(traceback.format_exception(error)))

    def extend_lease(self, seconds: float) -> None:
        """Keep a leader from stepping down for lack of responses. No public call can do that."""
        leader = self.raft._driver.core._leader
        if leader is not None:
            leader._quorum_at = trio.current_time() + seconds

    async def stop(self, how: str) -> None:
        self._journal.note(self.server.id, f"stops by {how}")
        with trio.move_on_after(_STOP_S + self.server.config.election_timeout_s):
            if how == "cancel":
                self.scope.cancel()
            elif how == "shutdown" and self.raft:
                await self.raft.shutdown()
            self._leave.set()
            await self._ended.wait()
            return
        self._journal.fail("every call ends", f"{self.server.id} did not stop by {how}")


class Server:
    def __init__(self, cluster: Cluster, server_id: ServerID, founders: list[ServerID]) -> None:
        self.cluster = cluster
        self.id = server_id
        self.founders = founders
        self.config = cluster.profile.raft
        self.files = FakeFileSystem()
        self.process: Process | None = None
        self.down_until = 0.0
        self.refusal = ""
        """The error with which the server refused its folder. It stays down until the operator acts."""
        self.history = cluster.history
        """The history of the cluster to which the folder belongs."""
        self.foreign_until = -math.inf
        self.is_second_cluster = False
        self.may_lack_files = False
        """Whether files were deleted under its process."""
        self.is_witness = False
        """Whether the other servers were restored from older images of their disks."""
        self.was_retired_early = False
        """Whether it was removed before its cluster ID was settled."""
        self.has_lost = False
        """Whether it lost a folder, and has acknowledged no write of its cluster since."""
        self.is_whole = server_id in founders
        """Whether the cluster can count on its vote: it is a founder, or has caught up."""
        self.shown_writes: dict[History, int] = {}
        """The most writes of each cluster that any process of this server has applied."""
        self.recovered_values: tuple[int, ...] | None = None
        """The state that a recovery gave it. The cluster may continue with that of another survivor."""
        self._configuration = PlacedConfiguration(0, Configuration())

    @property
    def raft(self) -> Raft[int, int] | None:
        return self.process.raft if self.process else None

    @property
    def is_foreign(self) -> bool:
        return self.history is not self.cluster.history

    def record(self) -> ClusterRecord:
        return ClusterFiles(self.files, FOLDER, self.id, None).record

    def configuration(self) -> PlacedConfiguration:
        return self.raft.get_configuration() if self.raft else self._configuration

    def start(self) -> None:
        self.cluster.journal.note(self.id, "starts")
        self.process = Process(self)
        self.cluster.nursery.start_soon(self.process.run)

    def forget_process(self) -> None:
        self._configuration, self.process = self.configuration(), None
        self.start_after(self.cluster.rng.choice([0.01, 0.01, 0.3, 1.0, 3.0]))

    def start_after(self, down_s: float) -> None:
        self.down_until = trio.current_time() + down_s
        self.cluster.nursery.start_soon(self._start_later)

    async def _start_later(self) -> None:
        while trio.current_time() < self.down_until:  # noqa: ASYNC110 - the time may be put off
            await trio.sleep_until(self.down_until)
        if not self.process and not self.refusal:
            self.start()

    def crash(self) -> None:
        """Cut the power, so that unsynced data may be lost. The server starts again later."""
        self.cluster.journal.note(self.id, "crashes")
        self.files.after_change = None
        self.files = self.files.crash(self.cluster.rng)
        if self.process:
            self.process.has_crashed = True
            self.process.host.unplug()
            self.process.scope.cancel()
        self.forget_process()

    def crash_after_changes(self, count: int) -> None:
        changes = iter(range(count, -1, -1))
        self.files.after_change = lambda: next(changes) or self.crash()

    def survive(self, values: tuple[int, ...], members: Configuration) -> None:
        """Record that the folder was recovered."""
        self.recovered_values, self.is_whole, self.has_lost = values, True, False
        self._configuration = PlacedConfiguration(1, members)
        self._belong_to(self.cluster.history)

    def miss_recovery(self) -> None:
        """Record that the folder belongs to the cluster from before a recovery."""
        self.has_lost, self.is_whole = True, False
        self._belong_to(self.history)

    def replace_folder(
        self, files: FakeFileSystem, history: History, *, keeps_member_file: bool
    ) -> None:
        self.crash()
        if keeps_member_file and self.files.exists(MEMBER_FILE):
            replace_file(files, MEMBER_FILE, read_file(self.files, MEMBER_FILE, 4096))
        self.files, self.refusal = files, ""
        self.has_lost, self.is_whole, self.is_second_cluster = True, False, False
        self._configuration = PlacedConfiguration(0, Configuration())
        self._belong_to(history)

    def wipe(self, *, keeps_member_file: bool) -> None:
        cluster = self.cluster
        self.replace_folder(FakeFileSystem(), cluster.history, keeps_member_file=keeps_member_file)
        if self.founders == [self.id] and not self.files.exists(MEMBER_FILE):
            self.is_second_cluster = True  # It cannot tell this from its first start.
            self._belong_to(History(cluster.journal))

    def _belong_to(self, history: History) -> None:
        self.history = history
        until = min(self.foreign_until, trio.current_time())
        self.foreign_until = math.inf if self.is_foreign else until
