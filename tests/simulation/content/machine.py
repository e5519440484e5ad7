"""One machine: its folders, its clock, its Kubo, and the process of its member."""

from __future__ import annotations

import math
import shutil
import sys
import tempfile
import traceback
from collections import defaultdict
from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path, PurePosixPath
from types import SimpleNamespace
from typing import TYPE_CHECKING

import trio
from starlette.types import ASGIApp

from keys.peer_id import PeerID
from node.config import Folder
from node.config.settings import KuboConfig
from node.consensus import Consensus
from node.http.backend import Backend
from node.http.pinning_service import build_pinning_service
from node.http.rest.app import build_app
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.store import StoreConnector
from node.kubo.durability import Durability
from node.member import Member
from node.monitoring.events import Events
from node.tracker.ownership.pin_record import recorded_index
from pinstate.log_op import LogOp
from raft_over_libp2p import DataFolder, LogEntry, LogForked
from raft_over_libp2p.storage.cluster_store import MemberFile
from tests.simulation.content.asgi import Reply, send_request
from tests.simulation.content.go_tracker import GoTracker
from tests.simulation.content.journal import IDENTITIES, LEAF_BYTES
from tests.simulation.content.kubo_store import KuboStore
from tests.simulation.content.managed_disk import ManagedDisk
from tests.simulation.content.network import Host
from tests.simulation.content.seams import CURRENT, REQUEST, SCALED_MIB
from tests.support.kubo.client import KuboClient, StreamingClient
from tests.support.kubo.model import KuboModel
from tests.support.raft.fake_filesystem import FakeFileSystem

if TYPE_CHECKING:
    from tests.simulation.content.cluster import Cluster

_RAFT = PurePosixPath("/raft")


class Process:
    """One run of a member. After a crash it runs to its end, but has no effect any more."""

    def __init__(self, machine: Machine) -> None:
        cluster = machine.cluster
        self.machine = machine
        self.has_crashed = False
        self.fsm: object = None
        self.member: Member | None = None
        self.backend: Backend | None = None
        """Set while the member serves requests."""
        self.applied: list[tuple[float, int]] = []
        """When it applied each log index."""
        self.stopped_at = math.inf
        self._files = machine.files
        watermark = 0 if machine.is_go else cluster.config.cluster.gc_watermark
        managed = KuboConfig(
            folder=Folder(machine.folder),
            is_private=True,
            secret_hex="",
            listen_multiaddrs=(),
            allows_public_kubos=not all(each.is_managed for each in cluster.machines),
        )
        self._config = replace(
            cluster.config,
            folder=Folder(machine.folder),
            ipfs=replace(
                cluster.config.ipfs,
                scratch_folder=machine.folder,
                managed=managed if machine.is_managed else None,
            ),
            cluster=replace(
                cluster.config.cluster,
                peername=str(machine),
                gc_watermark=(watermark or None) if machine.is_managed else watermark,
            ),
            metrics=replace(cluster.config.metrics, tags={"group": machine.group}),
        )
        self._host = Host(cluster.network, machine.peer)
        self._kubo = (StreamingClient if machine.is_managed else KuboClient)(machine.kubo)
        self._serving = trio.CancelScope()
        self._apps: dict[str, ASGIApp] = {}

    async def run(self) -> None:
        disk = self.machine.disk
        CURRENT.set(self)
        try:
            async with disk.supervising(self) if disk else nullcontext() as durability:
                await self._run_member(durability)
        finally:
            if not self.has_crashed:
                self.machine.process = None

    async def _run_member(self, durability: Durability | None) -> None:
        machine = self.machine
        folder = self._config.folder
        database = folder.path / "pinset"
        record = folder.store_pins if machine.has_store else folder.ipfs_pins
        try:
            async with Consensus.open_on(
                self._host,
                machine.founders,
                machine.peer,
                _RAFT,
                config=self._config.consensus,
                addresses=self._host,
                fs=self._files,
                sync_inline=True,
                member_file=MemberFile(
                    f"{_RAFT}.member", applied_index=lambda: recorded_index(record)
                ),
                database=database if machine.cluster.profile.has_database else None,
            ) as consensus:
                self.fsm = consensus._oplog._fsm
                with self._serving:
                    await self._serve(consensus, durability)
        except Exception as error:  # noqa: BLE001 - every other error is a violation
            if isinstance(error, LogForked) and machine.is_witness:
                machine.down_until = machine.down_until if self.has_crashed else math.inf
            elif not self.has_crashed:
                machine.cluster.journal.fail(
                    "no member fails", "".join(traceback.format_exception(error))
                )
        finally:
            self._host.unplug()

    async def _serve(self, consensus: Consensus, durability: Durability | None) -> None:
        machine, config, host = self.machine, self._config, self._host
        ipfs = IPFSDaemon(self._kubo, config.ipfs)
        ipfs.durability = durability
        tracker = GoTracker(consensus, ipfs, machine) if machine.is_go else None
        relay, circuits = SimpleNamespace(is_enabled=False, pairs=set), SimpleNamespace(relays=dict)
        swarm = SimpleNamespace(host=host, dial=None, relay=relay, circuits=circuits)
        async with trio.open_nursery() as nursery:
            await trio.lowlevel.checkpoint()
            if machine.has_store:
                impatient = IPFSDaemon(self._kubo, replace(config.ipfs, pin_timeout_s=5))
                store = KuboStore(impatient, machine.fetched_until)
                ipfs = StoreConnector(self._kubo, config.ipfs, store, machine.peer, nursery)
            member = self.member = Member(
                swarm, host, consensus, ipfs, config, machine.identity, Events(), tracker=tracker
            )
            self._apps = {
                "rest": build_app(member.backend),
                "pinning": build_pinning_service(member.backend, config.pinning_service),
            }
            self.backend = member.backend
            host.start_serving(nursery)
            if machine.restores:
                machine.restores = False
                nursery.start_soon(member.backend.content.restore.run)
            try:
                await member.run()
            finally:
                self.stop()

    def on_apply(self, ops: Sequence[LogOp], entries: Sequence[LogEntry]) -> None:
        if not self.has_crashed:
            for op, entry in zip(ops, entries, strict=True):
                self.machine.cluster.pinset.apply(entry.index, op)
                self.applied.append((trio.current_time(), entry.index))

    async def request(self, line: str, body: bytes, api: str, leaves_after_s: float) -> Reply:
        reply, ended = Reply(), trio.Event()

        async def serve() -> None:
            nonlocal reply
            REQUEST.set(line)
            is_managed = self.machine.is_managed
            piece_bytes = LEAF_BYTES if is_managed else sys.maxsize
            try:
                with trio.move_on_after(leaves_after_s):
                    reply = await send_request(
                        self._apps[api], line, body, piece_bytes, has_length=is_managed
                    )
            finally:
                ended.set()

        self._host.start_task(serve)
        await ended.wait()
        return Reply() if self.has_crashed else reply

    def stop(self) -> None:
        self.backend = None
        self.stopped_at = min(self.stopped_at, trio.current_time())
        self._host.stop_serving()
        self._serving.cancel()

    def kill(self) -> None:
        self.has_crashed = True
        self._host.unplug()
        self._kubo.close()
        self.stop()


class Machine:
    def __init__(self, cluster: Cluster, number: int) -> None:
        profile = cluster.profile
        self.cluster = cluster
        self.identity = IDENTITIES[number - 1]
        self.peer = self.identity.peer_id
        self.group = profile.groups[number - 1] if profile.groups else "default"
        self.is_go = profile.has_go_holder and number == profile.size
        self.has_store = profile.has_store and number == 1
        self.fetched_until: dict[bytes, float] = {}
        """When the last pin of each CID in its store ended; infinite while it runs."""
        self.kubo = KuboModel(number, lambda: cluster.rng.random() ** 2 * profile.kubo_s)
        self.kubo.has_drop = not (profile.has_old_kubo and number == 2)
        self.can_verify = not (self.is_go or self.has_store)
        self.is_managed = profile.is_managed and self.can_verify
        if self.is_managed:
            self.kubo.limit_bytes = self.kubo.max_bytes
            self.kubo.write_bytes_per_s = 100 * SCALED_MIB
        self.disk = ManagedDisk(self) if self.is_managed else None
        self.pinned_at: dict[bytes, float] = defaultdict(lambda: -math.inf)
        """When its Kubo last got a pin of each CID."""
        self.clock_offset_s = 0.0
        self.founders: list[PeerID] | None = [i.peer_id for i in IDENTITIES[: profile.size]]
        self.files = FakeFileSystem()
        """Contains the Raft folder."""
        self.folder = self._new_folder()
        """Contains the record of pins. SQLite needs real files."""
        self.may_have_leftovers = False
        self.is_witness = False
        """Whether the other members were restored from older images, so that this one may stop."""
        self.lost_record_at = -math.inf
        self.process: Process | None = None
        self.last_process: Process | None = None
        """Unlike ``process``, this stays after a stop."""
        self.down_until = 0.0
        self.crashes_at_next_pin = False
        self.restores = False
        """Whether its next process acts as a peer that has just joined with a list of founders."""
        self._name = f"n{number}"

    def __repr__(self) -> str:
        return self._name

    @property
    def backend(self) -> Backend | None:
        return self.process.backend if self.process else None

    async def keep_running(self) -> None:
        async with trio.open_nursery() as nursery:
            while True:
                if not self.process and trio.current_time() >= self.down_until:
                    self.cluster.journal.note(self, "starts")
                    self.process = self.last_process = Process(self)
                    nursery.start_soon(self.process.run)
                await trio.sleep(2)

    async def request(
        self, line: str, body: bytes = b"", *, api: str = "rest", leaves_after_s: float = math.inf
    ) -> Reply:
        """Send an HTTP request to the member. The journal gets all but reads.

        After ``leaves_after_s`` the client hangs up, which cancels the request.
        """
        if not self.backend:
            return Reply()
        if line.startswith("GET"):
            return await self.process.request(line, body, api, leaves_after_s)
        self.cluster.journal.note(self, "gets", line)
        reply = await self.process.request(line, body, api, leaves_after_s)
        self.cluster.journal.note(self, "answers", f"{line}: {reply}")
        return reply

    def set_clock(self, offset_s: float) -> None:
        self.cluster.known_limits.note_members()  # An expiry by the old time may be under way.
        self.clock_offset_s = offset_s

    def crash(self, down_s: float = 1) -> None:
        self.cluster.journal.note(self, "crashes")
        if self.process:
            self.process.kill()
        if self.disk:
            self.disk.kill()
        self.process, self.down_until = None, trio.current_time() + down_s
        self.files = self.files.crash(self.cluster.rng)
        self.folder = shutil.copytree(self.folder, self._new_folder(), dirs_exist_ok=True)

    def switch_off(self) -> None:
        """End the member and its Kubo until :meth:`switch_on`. The disks stay intact."""
        self.crash(math.inf)
        self.kubo.is_up = False
        self.kubo.restart()

    def switch_on(self) -> None:
        self.down_until, self.kubo.is_up = 0, True

    def lose_raft_folder(self) -> None:
        self.crash()
        self.cluster.journal.note(self, "loses its Raft folder")
        self.files, self.founders, self.may_have_leftovers = FakeFileSystem(), None, True
        self.restores = self.cluster.profile.restores

    def lose_record(self) -> None:
        self.crash()
        self.cluster.journal.note(self, "loses its record")
        self.lost_record_at = trio.current_time()
        self.cluster.damage.forget(self)
        if self.disk:
            self.disk.sync_record()
        self.folder, self.may_have_leftovers = self._new_folder(), True
        # The member finds its pins again by their name. Adopted pins and those in a store lack it.
        copies = self.cluster.copies
        copies.operator_pins |= {
            (self, cid) for cid in self.kubo.pins if self.has_store or copies.offers[self, cid]
        }

    def open_raft_folder(self) -> DataFolder:
        return DataFolder.open(_RAFT, str(self.peer), fs=self.files)

    def _new_folder(self) -> Path:
        return Path(tempfile.mkdtemp(dir=self.cluster.config.folder.path))
