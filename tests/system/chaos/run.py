"""Runs a cluster with clients and faults, waits until it has recovered, and checks the history."""

import json
import shutil
import subprocess
import time
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Final

import trio

from tests.support.processes.namespaces import mount_disk, unmount_disk
from tests.support.waiting import eventually
from tests.system.chaos.history import ABSENT, Operation
from tests.system.chaos.judging import judge
from tests.system.chaos.nemesis import Nemesis
from tests.system.chaos.network import Network, open_network
from tests.system.chaos.peers import GoPeer, Peer, PythonPeer, members_of
from tests.system.chaos.router import Counts
from tests.system.chaos.schedule import Schedule
from tests.system.chaos.settling import HEAL_S, settle
from tests.system.chaos.workload import Workload

_CLIENTS: Final = 16
_DISK_MEBIBYTES: Final = 80
"""Two log segments of 16 MiB, a third while an old one is deleted, and snapshots of some KiB."""
_LEADER_S: Final = 120.0
_POLL_S: Final = 0.25
_FINAL_CLIENT: Final = -1
"""The client of the reads after the cluster has recovered."""


@dataclass(frozen=True, slots=True)
class Plan:
    """The parameters of a run. ``languages`` contains ``python`` or ``go`` for each peer."""

    schedule: Schedule
    languages: Sequence[str]
    folder: Path
    checker: Path
    go_peer: Path | None = None
    clock: Path | None = None
    """The preloaded library that shifts wall clocks and delays syncs. Without it, those faults do nothing."""


@dataclass(slots=True)
class Result:
    """The result of a run."""

    operations: int = 0
    """The number of calls that were checked: those that were done or may have been done."""
    faults: int = 0
    violations: list[str] = field(default_factory=list)
    lost: int = 0
    notes: list[str] = field(default_factory=list)

    @property
    def is_bad(self) -> bool:
        return bool(self.violations or self.lost)


def build_clock(folder: Path) -> Path | None:
    """Compile the library that shifts clocks. Return None if there is no C compiler."""
    compiler = shutil.which("gcc") or shutil.which("cc")
    if compiler is None:
        return None
    source = Path(__file__).resolve().parent / "clock.c"
    library = folder / "clock.so"
    flags = ["-std=c23", "-O2", "-shared", "-fPIC"]
    subprocess.run([compiler, *flags, "-o", library, source, "-ldl"], check=True)
    return library


async def run_cluster(plan: Plan) -> Result:
    """Run ``plan``. Call this in the main thread, after ``keep_mounts_private``."""
    result = Result()
    plan.folder.mkdir(parents=True, exist_ok=True)
    plan.schedule.write(plan.folder / "schedule.json")
    addresses = [f"10.77.0.{number}" for number in range(1, len(plan.languages) + 1)]
    with open_network(addresses, plan.schedule.seed) as network:
        async with _open_peers(plan, network, result) as peers:
            workload = Workload(plan.schedule.seed, peers, _CLIENTS)
            nemesis = Nemesis(
                network,
                peers,
                has_clocks=plan.clock is not None,
            )
            await _play(plan, peers, workload, nemesis, result)
        counts = network.end()
    _tell(plan, nemesis, counts, result)
    return result


@asynccontextmanager
async def _open_peers(plan: Plan, network: Network, result: Result) -> AsyncIterator[list[Peer]]:
    """Yield running peers. At the end, kill them, and keep copies of their disks if ``result`` is bad."""
    members = members_of(plan.languages, network.namespaces)
    async with trio.open_nursery() as nursery:
        peers: list[Peer] = []
        for member in members:
            disk = plan.folder / "disks" / member.name
            mount_disk(disk, _DISK_MEBIBYTES)
            if member.language == "go":
                if plan.go_peer is None:
                    raise ValueError("a Go peer needs its binary")
                peers.append(GoPeer(member, disk, plan.go_peer, members, nursery))
                continue
            log = plan.folder / f"{member.name}.log"
            python = PythonPeer(member, disk, log, plan.clock)
            python.make_folder(members)
            peers.append(python)
        try:
            async with trio.open_nursery() as starting:
                for peer in peers:
                    starting.start_soon(peer.start)
            yield peers
        finally:
            with trio.CancelScope(shield=True):
                for peer in peers:
                    await peer.kill()
                for member in members:
                    disk = plan.folder / "disks" / member.name
                    if result.is_bad:
                        shutil.copytree(disk, plan.folder / f"{member.name}-disk")
                    unmount_disk(disk)
            nursery.cancel_scope.cancel()


async def _play(
    plan: Plan, peers: Sequence[Peer], workload: Workload, nemesis: Nemesis, result: Result
) -> None:
    try:
        await eventually(nemesis.leader, within_s=_LEADER_S, every_s=_POLL_S)
    except AssertionError:
        result.violations.append("no leader before the first fault")
        return
    async with trio.open_nursery() as nursery:
        async with trio.open_nursery() as running:
            running.start_soon(workload.run)
            nursery.start_soon(nemesis.supervise)
            with trio.move_on_after(plan.schedule.seconds):
                await nemesis.play(plan.schedule)
                await trio.sleep_forever()
            workload.end()
        healing_from = trio.current_time()
        await nemesis.heal()
        final = None
        with trio.move_on_after(HEAL_S):
            await nemesis.wait_for_wiped()
            final = await settle(peers, nemesis)
        result.notes.append(f"healed in {trio.current_time() - healing_from:.1f} s")
        if final is None:
            result.violations.append(f"no common state {HEAL_S:g} s after the last fault")
            result.notes += [f"{p.member.name}: {await p.standing()}" for p in peers]
        nursery.cancel_scope.cancel()
    history = workload.history
    if final is not None:
        history += await _final_reads(peers, workload.cids)
    judgement = judge(plan.checker, history, final, plan.folder)
    result.violations += judgement.violations + nemesis.ended
    result.operations, result.lost = judgement.operations, len(judgement.lost)
    result.notes += [f"lost: {write}" for write in judgement.lost]
    outcomes = Counter((call.kind, call.outcome) for call in history)
    told = ", ".join(f"{kind} {outcome} {n}" for (kind, outcome), n in sorted(outcomes.items()))
    result.notes.append(f"calls: {told}")


async def _final_reads(peers: Sequence[Peer], cids: Sequence[str]) -> list[Operation]:
    """Read the pinset through each Python peer. Return one read for each CID that was ever used."""
    reads: list[Operation] = []
    for peer in peers:
        if isinstance(peer, PythonPeer):
            begun_ns = time.monotonic_ns()
            state = await peer.pins(is_linearizable=True)
            ended_ns = time.monotonic_ns()
            if state is not None:
                reads += [
                    Operation(
                        _FINAL_CLIENT, peer.number, "read", cid, state.get(cid, ABSENT),
                        begun_ns, ended_ns, "done",
                    )
                    for cid in cids
                ]  # fmt: skip
    return reads


def _tell(plan: Plan, nemesis: Nemesis, counts: Counts, result: Result) -> None:
    with (plan.folder / "events.ndjson").open("w") as file:
        file.writelines(json.dumps(event) + "\n" for event in nemesis.events)
    result.faults = nemesis.struck.total()
    struck = ", ".join(f"{kind} {number}" for kind, number in sorted(nemesis.struck.items()))
    result.notes.append(f"faults: {struck}")
    result.notes += nemesis.wipes
    result.notes.append(f"packets: {', '.join(f'{k} {v}' for k, v in asdict(counts).items())}")
    result.notes += [f"at its start, its disk full, {end}" for end in nemesis.not_started]
    if plan.clock is None:
        result.notes.append("no C compiler: wall clocks did not jump, and no disk was slow")
