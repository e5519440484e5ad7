"""What a cluster without pins and without clients costs, with the default intervals."""

from __future__ import annotations

import re
import shutil
import subprocess
import time
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from benchmarks.content_cluster import CALLS, content_cluster
from benchmarks.daemon_cluster import CLUSTERS, GoDaemons
from benchmarks.http_calls import port_of
from benchmarks.plan import LeftOut, Part, Plan
from benchmarks.results import Goal, Metric, Results
from benchmarks.validity import InvalidRun
from tests.system.daemons import Daemon

_MEMBERS: Final = {"three": 3, "nine": 9}
_SETTLING_LOADS: Final = 18
"""In multiples of ``Plan.seconds``. A Go peer connects its Kubo to the others 30 s after its start."""
_MEASURED_LOADS: Final = 30
"""In multiples of ``Plan.seconds``. That is a minute, which the intervals of the metrics divide."""
_SOCKET: Final = re.compile(r":(\d+) +\S+:(\d+) *\n.*?bytes_sent:(\d+)")


def sent_bytes(sockets: str, ports: set[int]) -> dict[tuple[int, int], int]:
    """Return what each end of a connection to one of ``ports`` has sent. ``sockets`` is from ``ss``."""
    found = (map(int, match) for match in _SOCKET.findall(sockets))
    return {(own, other): sent for own, other, sent in found if {own, other} & ports}


def _sent_between(peers: Sequence[Daemon]) -> dict[tuple[int, int], int]:
    command = ["ss", "--tcp", "--info", "--numeric", "--no-header", "state", "established"]
    sockets = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    return sent_bytes(sockets, {port_of(peer.multiaddr.partition("/p2p/")[0]) for peer in peers})


def _run_round(name: str, members: int, plan: Plan, results: Results) -> None:
    with content_cluster(name, members, has_default_intervals=True) as cluster:
        daemons, peers = cluster.daemons, cluster.peers
        age_s = time.time() - max(peer.started_ns for peer in peers) / 1e9
        time.sleep(max(0, _SETTLING_LOADS * plan.seconds - age_s))
        term, sent, calls = daemons.term(), _sent_between(peers), cluster.calls_to_kubo()
        used_s = daemons.processor_s()
        time.sleep(window_s := _MEASURED_LOADS * plan.seconds)
        used_s, calls = daemons.processor_s() - used_s, cluster.calls_to_kubo() - calls
        size = sum(now - sent.get(ends, 0) for ends, now in _sent_between(peers).items())
        if daemons.term() != term:
            raise InvalidRun(f"{name}: {members} idle members had an election")
    for what, unit, figure, goals in (
        (CALLS, "per minute", calls, (Goal("<=", 2, GoDaemons.name),)),
        ("sent by one peer to the others", "kB per minute", size / members / 1000, ()),
        ("processor time of one peer", "s per minute", used_s / members, ()),
    ):
        results.add(Metric(f"{members} members: {what}", unit, goals), name, figure * 60 / window_s)


def _measure(plan: Plan, results: Results) -> None:
    if not shutil.which("ss"):
        raise LeftOut("counting bytes needs the command `ss` of iproute2")
    # A round takes minutes, and the figures vary little. So this part has a third of the usual number.
    for name in replace(plan, rounds=max(1, plan.rounds // 3)).turns(plan.selected(*CLUSTERS)):
        for step, members in _MEMBERS.items():
            if step in (plan.steps or _MEMBERS):
                _run_round(name, members, plan, results)


PART: Final = Part(
    "idle",
    "Idle members, measured for 30 times {plan.seconds:g} s",
    _measure,
    beside=GoDaemons.name,
    steps=tuple(_MEMBERS),
)
