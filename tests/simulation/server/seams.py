"""Replaces what ``Raft.serve`` gets from outside: host, files, threads, time and random numbers."""

import logging
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from contextvars import ContextVar
from dataclasses import replace
from functools import partial
from random import Random
from types import SimpleNamespace
from unittest.mock import patch

import trio

from raft_over_libp2p import DataFolder, ServerID, limits
from raft_over_libp2p.core.events import CallFailed
from raft_over_libp2p.core.messages import ForwardRequest, GoRequest
from raft_over_libp2p.core.ready import Call
from raft_over_libp2p.raft.disk_writer import DiskWriter
from raft_over_libp2p.raft.driver import Driver
from raft_over_libp2p.transport.founders import FounderReport
from raft_over_libp2p.transport.memory import MemoryNetwork
from tests.simulation.server.journal import IDS, Journal
from tests.simulation.server.profiles import Profile
from tests.support.raft.fake_filesystem import FakeFileSystem

CURRENT_HOST: ContextVar[Host] = ContextVar("host")
"""The host of the process to which the current task belongs."""
_SEGMENT_BYTES = 2048
SCALED_LIMITS = {"SEGMENT_BYTES": 16 * limits.KIB} | {
    name: getattr(limits, name) // limits.KIB
    for name in (
        "SNAPSHOT_AFTER_LOG_BYTES",
        "TRAILING_LOG_BYTES",
        "TRAILING_LOG_BYTES_IF_FULL",
        "LOG_BYTES_PER_SETTING_ENTRY",
        "RESERVED_DISK_BYTES",
    )
}


class Network(MemoryNetwork):
    def __init__(self, profile: Profile, journal: Journal) -> None:
        super().__init__(delay_s=profile.delay_s)
        self.is_private = profile.is_private
        self.journal = journal
        self.hosts: dict[ServerID, Host] = {}
        self.old_servers = (
            set(IDS[: profile.size][:: profile.old_every]) if profile.old_every else ()
        )
        """The servers that take forwarded operations only in the protocol of releases before 0.6."""
        self.sync_s: dict[ServerID, float] = {}
        """The time that each sync of a slow disk takes. It is infinite while the disk hangs."""

    def serves(self, server_id: ServerID, request) -> bool:
        return server_id not in self.old_servers or type(request) is not ForwardRequest

    def reach(self, source: ServerID, target: ServerID) -> Host | None:
        host = self.hosts.get(target)
        is_cut = self.is_cut(source, target) or self.is_cut(target, source)
        return host if host and host.is_up and not is_cut else None


class Host:
    """The host, the transport and the files of one process."""

    def __init__(self, network: Network, server_id: ServerID, files: FakeFileSystem) -> None:
        self.server_id = server_id
        self.files = files
        self.is_private = network.is_private
        self.is_up = True
        self.log = ""
        self._network = network
        self._transport = network.transport(server_id)
        self.greeting_key = self._transport.greeting_key
        self.set_members = self._transport.set_members
        self.links = self._transport.links
        self._scope = trio.CancelScope()
        self._report: Callable[[], FounderReport] | None = None
        self._python_calls: dict[int, ServerID] = {}
        network.hosts[server_id] = self

    @property
    def sync_s(self) -> float:
        return self._network.sync_s.get(self.server_id, 0.0)

    async def wait_for_slow_disk(self) -> None:
        began = trio.current_time()
        while self.is_up and trio.current_time() < began + self.sync_s:  # noqa: ASYNC110 - the time may change
            await trio.sleep(0.25)

    def unplug(self) -> None:
        """Let nothing that the process does from now on reach another server."""
        self.is_up = False
        self._scope.cancel()

    async def run(self, deliver, snapshots=None, *, task_status) -> None:
        def receive(event) -> None:
            if isinstance(event, CallFailed) and event.is_unsent:
                peer = self._python_calls.get(event.call)
                if peer and self._network.reach(self.server_id, peer):  # Only its host runs.
                    event = replace(event, is_unsupported=True)
            if self._network.journal.has_messages:
                self._network.journal.note(self.server_id, "gets", event)
            deliver(event)

        if not self.is_up:
            task_status.started()
            return
        with self._scope:
            await self._transport.run(receive, snapshots, task_status=task_status)

    def send(self, outputs) -> None:
        if self.is_up:
            for output in outputs:
                if isinstance(output, Call) and not isinstance(output.request, GoRequest):
                    self._python_calls[output.call] = output.peer
            self._transport.send(outputs)

    @contextmanager
    def answer_founders(self, report: Callable[[], FounderReport]) -> Iterator[None]:
        self._report = report
        try:
            yield
        finally:
            self._report = None

    async def ask_founder(self, peer: ServerID) -> FounderReport | str:
        network = self._network
        await trio.sleep(network.delay_s(self.server_id, peer))
        host = network.reach(self.server_id, peer)
        answer = host._report() if host and host._report else "no response"
        is_lost = network.is_cut(peer, self.server_id)
        await trio.sleep(limits.ASK_FOUNDER_S if is_lost else network.delay_s(peer, self.server_id))
        return answer


class _LateWriter(DiskWriter):
    """Writes some time after the driver's turn, as the log thread does."""

    def __init__(self, delay_s: Callable[[], float], *stores, **reports) -> None:
        super().__init__(*stores, **reports)
        self._delay_s = delay_s
        self._host = CURRENT_HOST.get()
        self._is_due = False

    def flush(self) -> None:
        if not self._is_due and not self._queue.empty():
            self._is_due = True
            if self._host.sync_s:
                trio.lowlevel.spawn_system_task(self._write_slowly)
            elif delay_s := self._delay_s():
                trio.lowlevel.spawn_system_task(self._write_after, delay_s)
            else:
                self.close()

    async def _write_after(self, delay_s: float) -> None:
        await trio.sleep(delay_s)
        self.close()

    async def _write_slowly(self) -> None:
        """Writes that arrive during a sync wait for the next one."""
        count = self._queue.qsize()
        await self._host.wait_for_slow_disk()
        queued = [self._queue.get() for _ in range(self._queue.qsize())]
        self._write_group(queued[:count])
        for later in queued[count:]:
            self._queue.put(later)
        self._is_due = False
        self.flush()

    def close(self) -> None:
        self._is_due = False
        super().flush()


class _JournalHandler(logging.Handler):
    def __init__(self, journal: Journal) -> None:
        super().__init__(logging.WARNING)
        self._journal = journal

    def emit(self, record: logging.LogRecord) -> None:
        host = CURRENT_HOST.get()
        host.log += record.getMessage() + "\n"
        self._journal.note(host.server_id, "logs", record.getMessage())


def open_data_folder(files: FakeFileSystem, path, server_id: ServerID, rng: Random) -> DataFolder:
    return DataFolder.open(
        path, server_id, fs=files, segment_bytes=limits.SEGMENT_BYTES, entropy=rng.randbytes
    )


@contextmanager
def replaced(rng: Random, profile: Profile, journal: Journal) -> Iterator[None]:
    """Make every server of the block depend on ``rng`` alone."""

    def disk_s() -> float:
        return rng.random() ** 2 * profile.disk_s

    def time_ns() -> int:
        return int((1.7e9 + trio.current_time()) * 1e9)

    def open_folder(path, server_id):
        return open_data_folder(CURRENT_HOST.get().files, path, server_id, rng)

    async def run_sync(work, *arguments, limiter=None, abandon_on_cancel=False):
        async with limiter or nullcontext():
            with trio.CancelScope(shield=not abandon_on_cancel):
                await trio.sleep(disk_s())
                if host := CURRENT_HOST.get(None):
                    await host.wait_for_slow_disk()
                result = work(*arguments)
                await trio.sleep(disk_s())
        return result

    in_library = {
        "raft.serving.HostAdapter": lambda host, _dial: host,
        "raft.serving.Libp2pTransport": lambda host, _timing, **_: host,
        "raft.serving.answer_founders": Host.answer_founders,
        "raft.serving.ask_founder": Host.ask_founder,
        "raft.serving.DataFolder": SimpleNamespace(open=open_folder),
        "raft.serving.Driver": partial(Driver, rng=rng, clock_ns=time_ns),
        "raft.driver.DiskWriterThread": partial(_LateWriter, disk_s),
        "raft.snapshots.time": SimpleNamespace(time_ns=time_ns),
        "raft.request_ids.secrets": SimpleNamespace(token_bytes=rng.randbytes),
        "gate.standing.token_bytes": rng.randbytes,
        "raft.recover_cluster.time": SimpleNamespace(time_ns=time_ns),
        "raft.recover_cluster.token_bytes": rng.randbytes,
    }
    with ExitStack() as stack:
        for name, stand_in in in_library.items():
            stack.enter_context(patch(f"raft_over_libp2p.{name}", stand_in))
        scaled = SCALED_LIMITS if profile.small_disks else {"SEGMENT_BYTES": _SEGMENT_BYTES}
        stack.enter_context(patch.multiple(limits, **scaled))
        stack.enter_context(patch("trio.to_thread.run_sync", run_sync))
        # trio has these two names for Hypothesis, which needs a repeatable order of tasks, too.
        scheduler = {"_ALLOW_DETERMINISTIC_SCHEDULING": True, "_r": Random(rng.random())}
        stack.enter_context(patch.multiple("trio._core._run", **scheduler))
        log = logging.getLogger("raft_over_libp2p")
        stack.enter_context(
            patch.multiple(log, handlers=[_JournalHandler(journal)], propagate=False)
        )
        yield
