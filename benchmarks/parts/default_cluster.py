"""Everyday loads on members that manage their Kubos, on a fast and on a slow disk."""

import os
import statistics
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from time import perf_counter
from typing import Final

from benchmarks.content_cluster import ContentCluster, content_cluster
from benchmarks.daemon_cluster import CLUSTERS, GoDaemons
from benchmarks.http_calls import port_of
from benchmarks.loads import Load, Loads, Prepared
from benchmarks.plan import LeftOut, Part, Plan, scratch_folder
from benchmarks.results import OURS, Metric, Results
from benchmarks.traffic import Traffic, missing_for_traffic
from benchmarks.validity import InvalidRun
from tests.support.processes.slow_disk import missing_for_slow_disk, slow_disk

_GO: Final = GoDaemons.name
_FAST: Final = "fast disk"
_SLOW: Final = "slow disk"
_SLOW_SYNC_S: Final = 0.01
_PROBES: Final = 21
_PROBE_BYTES: Final = 4096
_FILES: Final = 2000
_LARGE_MB: Final = 100
_LOADS: Final = {
    "folder": Load("a folder of {} files", _FILES, Loads.folder),
    "version": Load("a second version of {} files", _FILES, Loads.second_version),
    "small": Load("{} uploads, 1 client", 50, Loads.uploads),
    "confirmed": Load("{} uploads, each until two copies", 50, partial(Loads.uploads, copies=2)),
    "large": Load("1 upload of {} MB", _LARGE_MB, Loads.large_upload),
    "get-folder": Load("`get` of {} files", _FILES, Loads.get_held_folder),
    "get-large": Load("`get` of {} MB", _LARGE_MB, Loads.get_held_file),
    "gigabyte": Load("a second version of {} MB", 1000, Loads.large_version),
}
_SYNCING: Final = Load("a folder of {} files, if Go's Kubos sync", _FILES, Loads.folder)


def _on(disk: str, load: Load) -> Load:
    return replace(load, title=f"{disk}: {load.title}")


class _Round:
    """Measures loads on one cluster."""

    def __init__(self, cluster: ContentCluster, disk: str, plan: Plan, results: Results) -> None:
        self._cluster = cluster
        self._disk = disk
        self._plan = plan
        self._results = results
        self._loads = Loads(cluster, plan, results, waits_for_statuses=True)

    def measure(self, load: Load, *, counts_bytes: bool = False) -> None:
        """Record the time of ``load``. With ``counts_bytes``, a further row has its traffic."""
        sent_bytes: list[int] = []

        def prepare(loads: Loads, size: int) -> Prepared:
            prepared = load.prepare(loads, size)
            self._write_back()
            return self._counted(prepared, sent_bytes) if counts_bytes else prepared

        step = replace(_on(self._disk, load), prepare=prepare)
        if self._loads.measure(step) is not None and counts_bytes:
            traffic = Metric(step.metric(self._plan).name, "MB between the peers")
            self._results.add(traffic, self._cluster.daemons.name, sent_bytes[0] / 1e6)

    def _write_back(self) -> None:
        """Sync the disks, so that a load does not pay for the unsynced data of an earlier one."""
        command = ["sync", "--file-system", *(str(peer.folder) for peer in self._cluster.peers)]
        subprocess.run(command, check=True)

    def _counted(self, load: Prepared, sent_bytes: list[int]) -> Prepared:
        ports = [port_of(peer.multiaddr.partition("/p2p/")[0]) for peer in self._cluster.peers]

        def run() -> float:
            traffic = Traffic(ports)
            took_s = load.run()
            sent_bytes.append(traffic.total_bytes())
            return took_s

        return Prepared(run, load.check)


@contextmanager
def _new_round(
    name: str, disk: str, plan: Plan, results: Results, *, kubos_sync: bool = False
) -> Iterator[_Round]:
    with content_cluster(
        name,
        are_managed=name == OURS,
        has_default_intervals=name == OURS,
        kubos_sync=kubos_sync,
        slow_sync_s=_SLOW_SYNC_S if disk == _SLOW else 0,
    ) as cluster:
        yield _Round(cluster, disk, plan, results)


def _probe_slow_disk() -> str:
    """Return a note with the time of a sync. Raise ``InvalidRun`` if the disk is too fast."""
    took_s = []
    with scratch_folder() as folder, slow_disk(folder / "disk", _SLOW_SYNC_S) as disk:
        for number in range(_PROBES):
            with (disk / str(number)).open("wb", buffering=0) as file:
                file.write(bytes(_PROBE_BYTES))
                began = perf_counter()
                os.fsync(file.fileno())
                took_s.append(perf_counter() - began)
    median_s = statistics.median(took_s)
    note = f"On the slow disk, a sync of a new file took {1000 * median_s:.1f} ms."
    if median_s < _SLOW_SYNC_S:
        raise InvalidRun(f"{note} It must take {1000 * _SLOW_SYNC_S:g} ms.")
    return note


def _measure_rounds(keys: Sequence[str], plan: Plan, results: Results) -> None:
    for disk in (_FAST, _SLOW):
        for name in plan.turns(plan.selected(*CLUSTERS)):
            with _new_round(name, disk, plan, results) as round_:
                for key in keys:
                    round_.measure(_LOADS[key], counts_bytes=key == "version")


def _measure_syncing_go(plan: Plan, results: Results) -> None:
    """Add a row with our times for the folder, beside one of Go. That one takes about a minute."""
    folder, syncing = (_on(_SLOW, load).metric(plan) for load in (_LOADS["folder"], _SYNCING))
    for took_s in results.values.get(folder, {}).get(OURS, ()):
        results.add(syncing, OURS, took_s)
    if reason := results.failures.get((folder, OURS)):
        results.fail(syncing, OURS, reason)
    if plan.selected(_GO):
        with _new_round(_GO, _SLOW, plan, results, kubos_sync=True) as round_:
            round_.measure(_SYNCING)


def _measure(plan: Plan, results: Results) -> None:
    if missing := missing_for_slow_disk() or missing_for_traffic():
        raise LeftOut(missing)
    results.notes.append(_probe_slow_disk())
    if keys := list(filter(plan.has_step, _LOADS)):
        _measure_rounds(keys, plan, results)
    if plan.has_step("syncing"):
        _measure_syncing_go(plan, results)


PART: Final = Part(
    "default-cluster",
    "Managed members on a fast and a slow disk, with {plan.content_percent} % of the loads",
    _measure,
    beside=_GO,
    steps=(*_LOADS, "syncing"),
)
