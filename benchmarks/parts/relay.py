"""An upload from one member behind NAT to another: through a relay, and over a direct connection."""

import json
import os
from typing import Final

from benchmarks.daemon_cluster import PythonDaemons
from benchmarks.http_calls import FORM, call, form_of, port_of
from benchmarks.plan import LeftOut, Part, Plan, scratch_folder
from benchmarks.results import OURS, Metric, Results
from benchmarks.steps import Steps, wait_until_idle
from benchmarks.validity import InvalidRun
from tests.system.interop_cluster.nat import (
    NatCluster,
    missing_for_nat,
    open_nat_cluster,
    pair_of,
    relays,
)

_DIRECT: Final = "Without a relay"


class _Upload:
    """One file that the two members behind NAT must hold."""

    def __init__(self, cluster: NatCluster, size_bytes: int) -> None:
        self._cluster = cluster
        self._holders = cluster.members[1:]
        self._file = os.urandom(size_bytes)
        self._form = form_of([self._file])
        self._cid = ""

    def run(self) -> None:
        holders = ",".join(holder.peer_id for holder in self._holders)
        request = f"POST /add?stream-channels=false&replication=2&user-allocations={holders}"
        answer = call(port_of(self._holders[0].url), request, self._form, FORM)
        self._cid = json.loads(answer)[-1]["cid"]
        self._cluster.wait_until(
            lambda: all(holder.holds(self._cid) for holder in self._holders), "both hold the file"
        )

    def check(self) -> None:
        """Raise ``InvalidRun`` unless both Kubos have the file, and not from each other."""
        kubos = [holder.kubo for holder in self._holders]
        if kubos[1].peer_id in kubos[0].run("swarm", "peers"):
            raise InvalidRun("the Kubos behind NAT are connected to each other")
        for kubo in kubos:
            kubo.collect_garbage()
            request = f"POST /api/v0/cat?offline=true&arg={self._cid}"
            if call(port_of(kubo.api_multiaddr), request) != self._file:
                raise InvalidRun(f"a Kubo has other content for {self._cid}")


def _run_round(series: str, plan: Plan, results: Results) -> None:
    size_mb = max(1, plan.content_percent)
    metric = Metric(f"1 upload of {size_mb} MB", "s")
    with (
        scratch_folder() as folder,
        open_nat_cluster(
            folder, "python python:symmetric python:symmetric", may_fork=False
        ) as cluster,
    ):
        hub, *pair = cluster.members
        for member in pair if series == _DIRECT else ():
            cluster.let_through(member)
        cluster.join(*pair)
        cluster.wait_until_ready()
        expected = {pair_of(*pair): hub.peer_id} if series == OURS else {}
        cluster.wait_until(lambda: relays(hub) == expected, f"the relays are {expected}")
        upload = _Upload(cluster, size_mb * 10**6)

        def check() -> None:
            if relays(hub) != expected:
                raise InvalidRun(f"the relays are no longer {expected}")
            upload.check()

        daemons = PythonDaemons(cluster.members)
        wait_until_idle(daemons)
        Steps(daemons, results, series).run(metric, upload.run, with_writes=False, check=check)


def _measure(plan: Plan, results: Results) -> None:
    if missing := missing_for_nat():
        raise LeftOut(missing)
    for series in plan.turns((OURS, _DIRECT) if plan.selected(OURS) else ()):
        _run_round(series, plan, results)


PART: Final = Part("relay", "An upload between two members behind NAT", _measure, beside=_DIRECT)
