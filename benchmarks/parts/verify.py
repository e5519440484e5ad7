"""The time of ``pin verify`` beside Kubo's exports alone, and the memory with large and deep DAGs."""

import json
import os
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from time import perf_counter
from typing import Final

from benchmarks.daemon_cluster import PythonDaemons
from benchmarks.fake_ipfs import count_reads, fake_ipfs
from benchmarks.generated_dag import GeneratedDag
from benchmarks.http_calls import FORM, call, port_of, streamed_form
from benchmarks.kubos import export_all, running_kubos
from benchmarks.plan import LeftOut, Part, Plan, scratch_folder
from benchmarks.prepared_pinset import PreparedPinset
from benchmarks.results import OURS, Metric, Results
from benchmarks.steps import Steps, wait_until_idle
from benchmarks.usage import kubo_peak_bytes, peak_bytes
from benchmarks.validity import InvalidRun
from node.ipld.car_writer import encode_header, encode_section
from pinstate.cid import cid_text
from tests.support.node.odd_dags import chain
from tests.support.processes.daemons import Daemon, made_peers

_ALONE: Final = "Kubo alone"
_EXPORTS_AT_ONCE: Final = 8
"""A peer verifies this many pins at once."""
_SMALL_BYTES: Final = 1000
_MB: Final = 10**6
_LIMIT_S: Final = 1800.0


@contextmanager
def _one_peer(folder: Path, ipfs: str) -> Iterator[PythonDaemons]:
    with made_peers(folder, ipfs=(ipfs,)) as daemons:
        cluster = PythonDaemons(daemons)
        cluster.start()
        yield cluster


def _pin(cluster: PythonDaemons, cids: Sequence[str]) -> None:
    def has_pinned(cid: str, daemon: Daemon) -> bool:
        return b'"pinned"' in call(port_of(daemon.url), f"GET /pins/{cid}?local=true")

    for cid in cids:
        call(port_of(cluster.known_leader.url), f"POST /pins/{cid}")
    for cid in cids:
        cluster.wait_until(cluster.known_leader, partial(has_pinned, cid))
    wait_until_idle(cluster)


def _verify(cluster: PythonDaemons, copies: int, named: Sequence[str] = ()) -> None:
    """Send the request of ``pin verify``, for the ``named`` pins or for all."""
    body = json.dumps({"cids": named}).encode() if named else None
    answer = call(port_of(cluster.known_leader.url), "POST /raft/verify", body, limit_s=_LIMIT_S)
    last = json.loads(answer.splitlines()[-1])
    if not last.get("is_complete") or last["whole"] != copies:
        raise InvalidRun(f"{copies} copies are whole, but the peer answers {answer[-400:]!r}")


def _measure_time(
    title: str, files: Iterable[Iterable[bytes]], size_bytes: int, plan: Plan, results: Results
) -> None:
    metric = Metric(title, "s")
    with (
        scratch_folder() as folder,
        running_kubos(folder, 1) as (kubo,),
        _one_peer(folder, kubo.api_multiaddr) as cluster,
    ):
        port = port_of(kubo.api_multiaddr)
        added = call(
            port, "POST /api/v0/add?pin=false", streamed_form(files), FORM, limit_s=_LIMIT_S
        )
        cids = [json.loads(line)["Hash"] for line in added.splitlines()]
        _pin(cluster, cids)
        os.sync()  # Otherwise the first round shares the disk with the writing of the blocks.
        steps = Steps(cluster, results, OURS)
        for series in plan.turns((OURS, _ALONE)):
            if series == OURS:
                steps.run(metric, partial(_verify, cluster, len(cids)), with_writes=False)
                continue
            began = perf_counter()
            if export_all(port, cids, _EXPORTS_AT_ONCE) < size_bytes:
                raise InvalidRun(f"the exports of {title} are too short")
            results.add(metric, _ALONE, perf_counter() - began)


def _measure_memory(title: str, dag: GeneratedDag, results: Results) -> None:
    def verify() -> float:
        _verify(cluster, 1, [dag.cid])
        return peak_bytes(cluster.known_leader) / _MB

    def check() -> None:
        if count_reads(ipfs) < dag.block_count:
            raise InvalidRun("the peer did not read the DAG to its end")

    with (
        scratch_folder() as folder,
        fake_ipfs(PreparedPinset.cached(1, folder), dags=[dag]) as ipfs,
        _one_peer(folder, ipfs) as cluster,
    ):
        _pin(cluster, [dag.cid])
        metric = Metric(f"peak resident memory with {title}", "MB")
        Steps(cluster, results, OURS).run(metric, verify, with_writes=False, check=check)


def _measure_chain(length: int, results: Results) -> None:
    """Compare with ``pin/add``, because an export of a long chain would exhaust the memory."""
    title, entries = f"a chain of {length} blocks", chain(length)
    time = Metric(title, "s")
    kubo_memory = Metric(f"Kubo's peak memory with {title}", "MB")
    memory = Metric(f"peak resident memory with {title}", "MB")
    car = b"".join([encode_header(entries[-1].cid), *map(encode_section, entries)])
    with scratch_folder() as folder, running_kubos(folder, 1) as (kubo,):
        port, cid = port_of(kubo.api_multiaddr), cid_text(entries[-1].cid)
        form = streamed_form([[car]])
        call(port, "POST /api/v0/dag/import?pin-roots=false", form, FORM, limit_s=_LIMIT_S)
        kubo.stop()  # Each peak is that of a new process.
        kubo.start()
        began = perf_counter()
        call(port, f"POST /api/v0/pin/add?arg={cid}", limit_s=_LIMIT_S)
        results.add(time, _ALONE, perf_counter() - began)
        results.add(kubo_memory, _ALONE, kubo_peak_bytes(kubo) / _MB)
        kubo.stop()
        kubo.start()
        with _one_peer(folder, kubo.api_multiaddr) as cluster:
            _pin(cluster, [cid])
            verify = partial(_verify, cluster, 1, [cid])
            if Steps(cluster, results, OURS).run(time, verify, with_writes=False):
                results.add(kubo_memory, OURS, kubo_peak_bytes(kubo) / _MB)
                results.add(memory, OURS, peak_bytes(cluster.known_leader) / _MB)


def _measure(plan: Plan, results: Results) -> None:
    if sys.platform != "linux":
        raise LeftOut("measuring memory needs Linux")
    steps = (plan.steps or PART.steps) if plan.selected(OURS) else ()
    size_mb, pins, dag_mb, blocks = (
        full * plan.content_percent // 100 for full in (1000, 2000, 10_000, 1_000_000)
    )
    if "large" in steps:
        pieces = (os.urandom(_MB) for _ in range(size_mb))
        _measure_time(f"1 pin of {size_mb} MB", [pieces], size_mb * _MB, plan, results)
    if "small" in steps:
        files = [[os.urandom(_SMALL_BYTES)] for _ in range(pins)]
        _measure_time(f"{pins} pins of 1 kB", files, pins * _SMALL_BYTES, plan, results)
    if "chain" in steps:
        _measure_chain(100_000 * plan.content_percent // 100, results)
    if "memory" in steps:
        _measure_memory(f"a DAG of {dag_mb / 1000:g} GB", GeneratedDag(dag_mb, _MB), results)
        _measure_memory(f"a DAG of {blocks} blocks", GeneratedDag(blocks, 100), results)


PART: Final = Part(
    "verify",
    "One peer verifies its copies, with {plan.content_percent} % of the loads",
    _measure,
    beside=_ALONE,
    steps=("large", "small", "chain", "memory"),
)
