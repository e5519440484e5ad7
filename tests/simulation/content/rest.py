"""Checks that the work of each Kubo falls to what the configured scrub and retries explain.

Reads are counted for each block, so that many calm pins cannot hide one that is read again and again.
"""

import math
from collections import Counter, deque
from typing import NamedTuple

import trio

from node.tracker.integrity.scrub import ROUND_FRACTION
from pinstate.cid import cid_text
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.copies import has_copy, is_allocated, stores
from tests.simulation.content.damage import blocks_of
from tests.simulation.content.machine import Machine
from tests.support.kubo.blockstore import BAD_SECTOR

CHECK = "the cluster comes to rest"
_SAMPLE_S = 10
_IDLE_CALLS_PER_S = 1
"""For the metrics, the counts and the comparison with the pinset."""
_WALKS_PER_RETRY = 3
"""Those of ``pin/add``, of the pull and of the healer."""
_WALKS_PER_UPDATE = 2
"""Before ``pin/add``, the retry of a new version looks for its root, and tries ``pin/update``."""
_WALKS_PER_HEALING = 6
"""A verification, the search and another verification. Each may read a block twice."""
_SMALL_DAG_BLOCKS = 17
"""A scrub reads the root of a larger DAG twice: with the small DAGs, and in its own walk."""
_EIO_READS = 4
"""A member repeats a read that fails with EIO, and reads another block each time."""
_CALLS_PER_ATTEMPT = 8
"""A holder asks for the pin, the free space and the missing block. The others answer its search."""


class _Work(NamedTuple):
    calls: Counter[str]
    reads: Counter[bytes]


class Rest:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._samples: deque[dict[Machine, _Work]] = deque(
            maxlen=cluster.profile.rest_s // _SAMPLE_S + 1
        )

    async def wait(self) -> None:
        """Return after ``rest_s`` of rest. Nothing else may send requests meanwhile."""
        cluster, samples = self._cluster, self._samples
        deadline = trio.current_time() + cluster.profile.recovery_s
        while True:
            kubos = {machine: machine.kubo for machine in cluster.python_machines}
            samples.append({m: _Work(k.calls.copy(), k.reads.copy()) for m, k in kubos.items()})
            if len(samples) == samples.maxlen:
                if not (
                    excess := self._writes() or "; ".join(filter(None, map(self._excess, kubos)))
                ):
                    return
                cluster.journal.note("run", "is not at rest", excess)
                cluster.journal.check(trio.current_time() < deadline, CHECK, excess)
            await trio.sleep(_SAMPLE_S)

    def _writes(self) -> str:
        pinset, since = self._cluster.pinset, trio.current_time() - self._cluster.profile.rest_s
        return "the pinset still changes" if pinset.committed_at[pinset.index] > since else ""

    def _excess(self, machine: Machine) -> str:
        first, last = self._samples[0][machine], self._samples[-1][machine]
        max_calls, max_reads = self._explained(machine)
        for cid, count in (last.reads - first.reads).items():
            if count > max_reads[cid]:
                return f"{machine} read {cid_text(cid)} {count} times instead of {max_reads[cid]}"
        if (calls := last.calls - first.calls).total() > max_calls:
            return f"{machine} made {calls.total()} calls instead of {max_calls}: {dict(calls)}"
        return ""

    def _explained(self, machine: Machine) -> tuple[int, Counter[bytes]]:
        """Return the most calls in ``rest_s``, and the most reads of each block."""
        cluster, profile = self._cluster, self._cluster.profile
        scrubs = self._times(profile.scrub_interval_s * ROUND_FRACTION)
        retries = self._times(profile.pin_recover_interval_s)
        attempts = self._times(cluster.config.ipfs.pin_timeout_s)
        calls, reads = profile.rest_s * _IDLE_CALLS_PER_S, Counter()
        for pin in cluster.pinset.state.list():
            failing = [m for m in cluster.machines if is_allocated(m, pin) and not has_copy(m, pin)]
            walks = sum(_WALKS_PER_HEALING if stores(m, pin) else _WALKS_PER_RETRY for m in failing)
            if pin.pin_update and machine in failing and not stores(machine, pin):
                walks += _WALKS_PER_UPDATE
            checks = scrubs * (is_allocated(machine, pin) and has_copy(machine, pin))
            reads.update(dict.fromkeys(blocks_of(pin), checks + retries * walks))
            if len(blocks_of(pin)) > _SMALL_DAG_BLOCKS:
                reads[pin.cid] += checks
            if machine in failing and pin.pin_update:  # Each attempt reads the old version's root.
                reads[pin.pin_update] += attempts + retries
            calls += 2 * checks + len(failing) * attempts * _CALLS_PER_ATTEMPT
        blocks = machine.kubo.blocks
        bad = [cid for cid in blocks if reads[cid] and not machine.kubo.has_intact(cid)]
        probes = sum(reads[cid] * _EIO_READS for cid in bad if blocks[cid] == BAD_SECTOR)
        calls += reads.total() + 2 * probes
        if bad:  # ``repo/verify`` reads all blocks, without and then with ``drop``.
            reads.update(dict.fromkeys(blocks, 2 * retries + probes))
        return calls, reads

    def _times(self, interval_s: float) -> int:
        return math.ceil(self._cluster.profile.rest_s / interval_s) if interval_s else 0
