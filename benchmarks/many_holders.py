"""Runs three voters and many non-voters as real daemons: ``python -m benchmarks.many_holders``.

Each daemon has a stand-in for Kubo that pins at once, so the figures are those of the cluster alone. The
run fails if a write is refused, a member lacks an allocation, or a non-voter gets a vote.
"""

import argparse
import json
import statistics
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import cycle, islice
from typing import Final

from benchmarks.daemon_cluster import PythonDaemons
from benchmarks.fake_ipfs import fake_ipfs
from benchmarks.http_calls import call, port_of
from benchmarks.http_load import random_cid
from benchmarks.machine import describe_commit, describe_machine
from benchmarks.plan import scratch_folder
from benchmarks.prepared_pinset import PreparedPinset
from benchmarks.usage import peak_bytes, processor_s
from benchmarks.validity import InvalidRun
from tests.support.processes.daemons import Daemon, made_peers

_TIMEOUTS: Final = dict.fromkeys(
    ("heartbeat_timeout", "election_timeout", "leader_lease_timeout"), "3s"
)
"""With the defaults, 24 daemons on two cores keep the leader waiting until it loses its lease."""
_VOTERS: Final = 3
_COPIES: Final = 3
_SETTLE_S: Final = 20.0
"""New members are asked for their descriptions more often for 15 s."""


class _Run:
    """The steps on one cluster. Each prints its figures."""

    def __init__(self, daemons: Sequence[Daemon], kubos: Sequence[str], pins: int) -> None:
        self._voters, self._holders = daemons[:_VOTERS], daemons[_VOTERS:]
        self._kubos = {d.peer_id: port_of(kubo) for d, kubo in zip(daemons, kubos, strict=True)}
        self._pins = pins
        self._cluster = PythonDaemons(self._voters)
        self._allocated: dict[str, set[str]] = {daemon.peer_id: set() for daemon in daemons}

    def run(self, idle_s: float) -> None:
        cluster = self._cluster
        for daemon in (*self._voters, *self._holders):
            with daemon.settings() as service:
                service["consensus"].setdefault("raft", {}).update(_TIMEOUTS)
        cluster.start()
        with self._step(f"{len(self._holders)} non-voters start at once, and join"):
            for number, holder in enumerate(self._holders):
                with holder.settings() as service:
                    service["consensus"]["raft_node"] |= {
                        "join_multiaddresses": [self._voters[number % _VOTERS].multiaddr],
                        "non_voter": True,
                    }
            self._start(self._holders)
        time.sleep(_SETTLE_S)
        with self._step(f"idle for {idle_s:g} s"):
            self._idle(idle_s)
        with self._step(f"{self._pins} writes at non-voters, {_COPIES} copies each"):
            self._write(self._holders)
            self._check_held()
        with self._step("all non-voters are killed; writes at voters"):
            for holder in self._holders:
                cluster.remove(holder)
            self._write(self._voters)
        with self._step("the non-voters start again"):
            self._start(self._holders)
            self._check_held()
        with self._step("a voter that follows is killed; writes at non-voters"):
            leader = cluster.wait_for_leader()
            stopped = next(voter for voter in self._voters if voter is not leader)
            cluster.remove(stopped)
            self._write(self._holders)
            self._start([stopped])
            self._check_held()
        with self._step("the leader is killed; writes at non-voters"):
            stopped, began = cluster.wait_for_leader(), time.perf_counter()
            cluster.remove(stopped)
            for holder in self._holders:
                cluster.wait_until(
                    holder, lambda d: d.status()["leader"] not in {None, "", stopped.peer_id}
                )
            print(f"  all know the new leader after {time.perf_counter() - began:.1f} s")
            self._write(self._holders)
            self._start([stopped])
            self._check_held()
        cluster.check()
        print(f"All {len(cluster.daemons)} members have the same {cluster.pins} pins.")

    @contextmanager
    def _step(self, title: str) -> Iterator[None]:
        print(title, flush=True)
        cluster = self._cluster
        term = cluster.term()
        yield
        members = cluster.wait_for_leader().status()["members"]
        voters = {member["id"] for member in members if member["suffrage"] == "voter"}
        if voters != {voter.peer_id for voter in self._voters} or len(members) != len(self._kubos):
            raise InvalidRun(f"there are {len(members)} members, and the voters are {voters}")
        memory = max(map(peak_bytes, cluster.daemons)) / 1e6
        print(
            f"  elections: {cluster.term() - term}; largest peak memory: {memory:.0f} MB",
            flush=True,
        )

    def _start(self, daemons: Sequence[Daemon]) -> None:
        began = time.perf_counter()
        for daemon in daemons:
            self._cluster.add(daemon)
        for daemon in daemons:
            self._cluster.wait_until(daemon, lambda d: call(port_of(d.url), "GET /health/ready"))
        print(f"  {len(daemons)} started and ready after {time.perf_counter() - began:.1f} s")
        for daemon in self._cluster.daemons:
            self._cluster.wait_until(daemon, self._knows_all_holders)
        print(f"  all have each other's metrics after {time.perf_counter() - began:.1f} s")

    def _knows_all_holders(self, daemon: Daemon) -> bool:
        """Tell whether ``daemon`` can allocate pins to each running member."""
        metrics = call(port_of(daemon.url), "GET /monitor/metrics/freespace").decode()
        return all(member.peer_id in metrics for member in self._cluster.daemons)

    def _idle(self, seconds: float) -> None:
        leader = self._cluster.wait_for_leader()
        before = {daemon.peer_id: processor_s(daemon) for daemon in self._cluster.daemons}
        time.sleep(seconds)
        for name, daemons in {
            "the leader": [leader],
            "another voter": [voter for voter in self._voters if voter is not leader],
            "a non-voter": self._holders,
        }.items():
            used_s = statistics.mean(processor_s(d) - before[d.peer_id] for d in daemons)
            print(f"  {name} uses {100 * used_s / seconds:.1f} % of a core")

    def _write(self, daemons: Sequence[Daemon]) -> None:
        """Pin at ``daemons`` in turn. Each pin names one of them as a holder, so that all get content."""
        took_ms = []
        for daemon in islice(cycle(daemons), self._pins):
            cid, began = random_cid().decode(), time.perf_counter()
            query = f"replication={_COPIES}&user-allocations={daemon.peer_id}"
            pin = json.loads(call(port_of(daemon.url), f"POST /pins/{cid}?{query}"))
            took_ms.append(1000 * (time.perf_counter() - began))
            if len(pin["allocations"]) != _COPIES:
                raise InvalidRun(f"{cid} has the holders {pin['allocations']}")
            for holder in pin["allocations"]:
                self._allocated[holder].add(cid)
        self._cluster.pins += self._pins
        print(
            f"  a write takes {statistics.median(took_ms):.1f} ms, the slowest {max(took_ms):.0f} ms"
        )

    def _check_held(self) -> None:
        began = time.perf_counter()
        for daemon in self._cluster.daemons:
            self._cluster.wait_until(daemon, self._holds_its_allocations)
        counts = sorted(map(len, self._allocated.values()))
        print(
            f"  each member holds exactly its {counts[0]} to {counts[-1]} allocations, "
            f"{time.perf_counter() - began:.1f} s later"
        )

    def _holds_its_allocations(self, daemon: Daemon) -> bool:
        lines = call(self._kubos[daemon.peer_id], "POST /api/v0/pin/ls?stream=true").splitlines()
        return {json.loads(line)["Cid"] for line in lines} == self._allocated[daemon.peer_id]


def _positive(text: str) -> int:
    if not text.isdecimal() or not int(text):
        raise argparse.ArgumentTypeError("must be a whole number above 0")
    return int(text)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.many_holders", description=__doc__)
    add = partial(parser.add_argument, type=_positive)
    add("--non-voters", default=21, help="[21]")
    add("--pins", default=500, help="writes in each step [500]")
    add("--idle", default=30, help="seconds without writes [30]")
    arguments = parser.parse_args()
    count = _VOTERS + arguments.non_voters
    with ExitStack() as stack:
        folder = stack.enter_context(scratch_folder())
        print(f"{describe_commit()}; {describe_machine(folder)}")
        nothing = PreparedPinset(0, folder)
        nothing.listing.touch()
        kubos = tuple(stack.enter_context(fake_ipfs(nothing, number)) for number in range(count))
        daemons = stack.enter_context(made_peers(folder, count, founders=_VOTERS, ipfs=kubos))
        try:
            _Run(daemons, kubos, arguments.pins).run(arguments.idle)
        except InvalidRun as error:
            print(f"FAILED: {error}", file=sys.stderr)
            return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
