"""Three peers with databases, under crashes, full disks and damaged files. Each seed gives one run.

The model is a ``PinState`` in memory that applies the committed entries. Each peer's pinset must equal the
model at the peer's index, and so must every state that the peer handed out earlier. Each of its
checkpoints must have the digest of the model, and the peers must compare their digests without an alarm.
Most runs build the indexes of a snapshot slowly, so that writes, faults and newer snapshots meet that build.
"""

import inspect
import shutil
from contextlib import suppress
from pathlib import Path
from random import Random

import pytest
import trio

from node.consensus.interface import pinset_of
from node.monitoring import digest_check
from node.monitoring.events import Events
from node.pinset import backfill, limits, loading, machine, writer
from node.pinset.completion import IndexesUnfinished
from node.pinset.search import PinSearch
from pinstate.log_op import LogOp, LogOpType
from pinstate.state import PinState
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.errors import DiskFull, RaftError
from tests.support.long_cases import first_in_ci
from tests.support.node.digests import digest_of_state, rewrite_head
from tests.support.node.world import PEERS, a_world
from tests.unit.node.monitoring.digest_rig import serve_digests
from tests.unit.node.pinset.entries import check_entries
from tests.unit.node.pinset.random_pins import CIDS, random_op

CONFIG = RaftConfig(snapshot_threshold=20, snapshot_interval_s=2, trailing_logs=10)


class Run:
    def __init__(self, seed: int, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.rng = Random(seed)
        self.folders = {peer: folder / str(n) for n, peer in enumerate(PEERS)}
        self.copies = []
        self.root = folder
        self.entries = {}
        self.models = {0: PinState()}
        self.running = {}
        self.must_keep = {}
        self.held = {peer: [] for peer in PEERS}
        self.full = set()
        self.created = {peer: {} for peer in PEERS}
        self.checks = {}
        self.events = Events()
        self.digests = {}
        self._watch(monkeypatch)

    def _watch(self, monkeypatch: pytest.MonkeyPatch) -> None:
        load, write_head = machine.load, writer.write_head
        apply_entries = machine.DatabaseFSM.apply

        def apply(fsm, entries):
            self.entries.update((entry.index, entry.data) for entry in entries)
            return apply_entries(fsm, entries)

        def load_unless_full(folder, pins, check):
            if folder in self.full:
                raise DiskFull("no space for a database")
            return load(folder, pins, check)

        def write_head_unless_full(connection, head):
            if Path(connection.execute("PRAGMA database_list").fetchone()[2]).parent in self.full:
                connection.execute("PRAGMA max_page_count = 1")
                try:
                    connection.execute("INSERT INTO head VALUES (zeroblob(1000000), 0)")
                finally:
                    connection.execute("PRAGMA max_page_count = 1000000")
            write_head(connection, head)

        def check_space(database, needed_bytes=0):
            if database.path.parent in self.full:
                raise DiskFull("no space for the indexes")

        monkeypatch.setattr(backfill, "_check_space", check_space)
        monkeypatch.setattr(limits, "MAX_SMALL_PINS", self.rng.choice([0, 0, 0, 100]))
        monkeypatch.setattr(limits, "BACKFILL_READ_PINS", 7)
        monkeypatch.setattr(limits, "BACKFILL_WRITE_ENTRIES", 20)
        monkeypatch.setattr(limits, "BACKFILL_PAUSE_S", self.rng.choice([0.03, 0.3]))
        monkeypatch.setattr(limits, "BACKFILL_RETRY_S", 1)
        monkeypatch.setattr(limits, "BACKFILL_RETRY_FACTOR", 0)
        monkeypatch.setattr(machine.DatabaseFSM, "apply", apply)
        monkeypatch.setattr(machine, "load", load_unless_full)
        monkeypatch.setattr(writer, "write_head", write_head_unless_full)
        monkeypatch.setattr(limits, "WRITE_BATCH_BYTES", self.rng.choice([1, 3000]))
        monkeypatch.setattr(limits, "MAX_UNWRITTEN_BYTES", self.rng.choice([4000, 100_000]))
        monkeypatch.setattr(limits, "PAGE_BYTES", self.rng.choice([1, 1000, 100_000]))
        monkeypatch.setattr(limits, "CHECKPOINT_ENTRIES", self.rng.choice([3, 16]))
        monkeypatch.setattr(digest_check, "INTERVAL_S", 0)
        monkeypatch.setattr(digest_check, "RETRY_S", 0.7)

    async def run(self) -> None:
        async with a_world() as self.world, trio.open_nursery() as self.nursery:
            for peer in PEERS:
                self.world.disks[peer].sync_directory("/")
                await self.nursery.start(self._serve, peer)
            for _ in range(50):
                await self._step(self.rng.choice(PEERS))
                await trio.sleep(self.rng.choice([0, 0.003, 0.3, 2]))
                for peer in self.running:
                    self._check(peer)
            await self._check_end()
            self.nursery.cancel_scope.cancel()

    async def _serve(self, peer, *, task_status) -> None:
        stop, ended = trio.Event(), trio.Event()
        async with (
            self.world.peer(peer, database=self.folders[peer], raft=CONFIG),
            serve_digests(self.world, peer, self.events) as self.checks[peer],
        ):
            if kept := self.must_keep.pop(peer, None):
                assert list(self.folders[peer].glob("*.sqlite")) == kept
            self.running[peer] = stop, ended
            task_status.started()
            await stop.wait()
        ended.set()

    async def _write(self, consensus, op: LogOp) -> None:
        commit = consensus.log_pin if op.type == LogOpType.PIN else consensus.log_unpin
        with suppress(RaftError):
            await commit(op.subject, timeout_s=3)

    async def _step(self, peer) -> None:
        folder, choice = self.folders[peer], self.rng.random()
        if peer not in self.running:
            self.full.discard(folder)
            await self.nursery.start(self._serve, peer)
        elif choice < 0.6:
            for _ in range(self.rng.randrange(1, 25)):
                self.nursery.start_soon(self._write, self.world.peers[peer], random_op(self.rng))
        elif choice < 0.7:
            self.full ^= {folder}
        elif choice < 0.85:
            with trio.move_on_after(self.rng.choice([0.1, 5])), suppress(IndexesUnfinished):
                await self._check_index(peer)
        else:
            await self._crash(peer)

    async def _crash(self, peer) -> None:
        """Stop ``peer``, and put back its files as they were before it began to stop."""
        folder, (stop, ended) = self.folders[peer], self.running.pop(peer)
        image = self.world.disks[peer].crash(self.rng)
        self.copies.append(shutil.copytree(folder, self.root / f"copy{len(self.copies)}"))
        files = list(folder.glob("*.sqlite"))
        has_position = self.world.peers[peer]._database._writer.database.head.position.log_id
        self.world.cut_off(peer)
        stop.set()
        await ended.wait()
        self.world.network.heal()
        self.world.swarm.down.clear()
        self.world.disks[peer], self.held[peer] = image, []
        shutil.rmtree(folder)
        fate = self.rng.choice(["killed"] * 3 + ["0.3", "missing", "older or foreign", "damaged"])
        if fate != "missing":
            copy = self.rng.choice(self.copies) if fate == "older or foreign" else self.copies[-1]
            shutil.copytree(copy, folder)
        if fate == "0.3":
            for path in sorted(folder.glob("*.sqlite")):
                rewrite_head(path, digest=None)
        if fate not in {"killed", "0.3"}:
            self.created[peer] = {}
        elif has_position and len(files) == 1:  # No snapshot was being installed.
            self.must_keep[peer] = files
        if fate == "damaged":
            for path in sorted(folder.glob("*.sqlite")):
                with path.open("r+b") as file:
                    file.seek(self.rng.randrange(path.stat().st_size // 4096) * 4096)
                    file.write(bytes(4096))

    def _model(self, index: int) -> PinState:
        if index not in self.models:
            start = max(known for known in self.models if known < index)
            data = [self.entries.get(n) for n in range(start + 1, index + 1)]
            self.models[index] = self.models[start].apply([LogOp.decode(d) for d in data if d])
        return self.models[index]

    def _check(self, peer) -> None:
        consensus, held = self.world.peers[peer], self.held[peer]
        held.append((pinset_of(consensus), self._model(consensus.raft.applied_index)))
        for state, model in (held[-1], held[0]):
            assert state == model
            for cid in self.rng.sample(CIDS, 3):
                assert state.get(cid) == model.get(cid)
        if len(held) > 2:
            del held[self.rng.choice([0, 1, 1, 1])]
        if consensus.database.index.completion.is_complete:
            check_entries(consensus._database._writer.database)
        for index, _, digest in consensus.database.checkpoints:
            if index not in self.digests:
                self.digests[index] = digest_of_state(self._model(index))
            assert digest == self.digests[index], "a checkpoint is wrong"
        assert not self.events.latest(), "a false alarm"

    async def _check_index(self, peer) -> None:
        """Check the index against the pinset, and that a pin that did not change has kept ``created``."""
        consensus = self.world.peers[peer]
        await consensus.index.wait_until_complete()
        index = consensus.raft.applied_index
        hits = [hit async for page in consensus.index.find(PinSearch()) for hit in page]
        if consensus.raft.applied_index != index:
            return
        assert PinState(hit.pin for hit in hits) == self._model(index)
        times = [hit.created_ms for hit in hits]
        assert times == sorted(set(times), reverse=True)
        for hit in hits:
            cid = hit.pin.cid
            version = max(n for n, data in self.entries.items() if n <= index and cid in data)
            key = cid, version, consensus._database._writer.database.path.name
            assert self.created[peer].setdefault(key, hit.created_ms) == hit.created_ms

    async def _check_end(self) -> None:
        self.full.clear()
        for peer in PEERS:
            if peer not in self.running:
                await self.nursery.start(self._serve, peer)
        await trio.sleep(10)
        for peer in PEERS:
            await self.world.peers[peer].index.wait_until_complete()
        await self.world.peers[PEERS[0]].log_unpin(random_op(self.rng).subject)
        await trio.sleep(3)
        for peer in PEERS:
            assert self.world.peers[peer].raft.applied_index >= max(self.entries)
            self._check(peer)
            await self._check_index(peer)
            assert [each.age_s < 2 for each in self.checks[peer].reports().values()] == [True, True]
        self.held.clear()
        await trio.sleep(3)
        assert [len(list(f.glob("*.sqlite"))) for f in self.folders.values()] == [1, 1, 1]
        assert not [path for folder in self.folders.values() for path in folder.glob("*.entries")]


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_in_ci(1, range(12)))
async def test_each_pinset_equals_the_log(seed, tmp_path, monkeypatch, autojump_clock) -> None:
    await Run(seed, tmp_path, monkeypatch).run()


FAULTS = {
    "a replaced row stays in the sum": (writer, "_checkpoints_after", " - hashes.get(cid, 0)", ""),
    "the sum depends on the transactions": (writer, "_checkpoints_after", "hashes[cid] = new", ""),
    "a snapshot starts from zero": (loading, "_sort", "digest_of(hash_sum)", "digest_of(0)"),
    "a file of 0.3 gets no digest": (machine, "_check_digest", "digest=digest", "digest=stored"),
}


@pytest.mark.slow
@pytest.mark.parametrize("fault", FAULTS.values(), ids=FAULTS)
def test_seeded_fault_still_applies(fault) -> None:
    module, name, old, _ = fault

    assert old in inspect.getsource(getattr(module, name))


@pytest.mark.long
@pytest.mark.parametrize("fault", FAULTS.values(), ids=FAULTS)
async def test_simulation_catches_a_seeded_fault_in_the_digest(
    fault, tmp_path, monkeypatch, autojump_clock
) -> None:
    module, name, old, new = fault
    source, faulty = inspect.getsource(getattr(module, name)), {}
    exec(source.replace(old, new), vars(module), faulty)  # noqa: S102 - the project's own code
    monkeypatch.setattr(module, name, faulty[name])

    with pytest.raises(ExceptionGroup) as caught:  # noqa: PT012 - any seed may catch it
        for seed in range(12):
            (folder := tmp_path / str(seed)).mkdir()
            with monkeypatch.context() as patches:
                await Run(seed, folder, patches).run()

    assert caught.group_contains(AssertionError, match="a checkpoint is wrong|a false alarm")
