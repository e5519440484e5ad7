"""The time of a rebalance beside that of a drain, and its memory with a small and a large pinset."""

import json
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from time import perf_counter
from typing import Final

from benchmarks.content_cluster import RAFT_NODE, ContentCluster, content_cluster
from benchmarks.daemon_cluster import CLUSTERS
from benchmarks.fake_ipfs import fake_ipfs
from benchmarks.holders import Holder, on_each, wait_for_pins
from benchmarks.http_calls import call, port_of
from benchmarks.http_load import send_each
from benchmarks.plan import CACHE, Part, Plan, scratch_folder
from benchmarks.prepared_pinset import PreparedPinset
from benchmarks.results import OURS, Metric, Results
from benchmarks.steps import MEMORY, Steps, wait_until_idle
from benchmarks.validity import InvalidRun
from keys.peer_id import PeerID
from node.content.placement.balance import TOLERANCE
from pinstate.cid import parse_cid
from pinstate.pin import Pin
from pinstate.pin_protobuf import encode_pin
from pinstate.snapshot import write_records
from tests.support.processes.daemons import Daemon, made_peers

_DRAIN: Final = "Drain"
_MOVED_PINS: Final = 600
_SHARE: Final = (1 - TOLERANCE) * 2 / 3
"""The part of all pins that a rebalance gives to an empty third member, with two copies of each."""
_LIMIT_S: Final = 1800.0


def _command(daemon: Daemon, *arguments: str) -> int:
    """Run a command that moves pins, and return their number."""
    command = [RAFT_NODE, "--host", daemon.url, *arguments, "--json"]
    try:
        done = subprocess.run(command, capture_output=True, timeout=_LIMIT_S, check=True)
    except (subprocess.CalledProcessError, subprocess.TimeoutExpired) as error:
        raise InvalidRun(f"{error} {(error.stderr or b'')[-400:]!r}") from error
    return int(json.loads(done.stdout.splitlines()[-1])["changed"])


def _move(cluster: ContentCluster, name: str, count: int, results: Results) -> None:
    """Move ``count`` pins from the followers to the leader, and read them there."""
    (leader, *followers), holders = cluster.peers, cluster.holders
    contents = [b"%0200d" % n for n in range(count if name == _DRAIN else round(count / _SHARE))]
    files = on_each(holders[1:], lambda holder: holder.store(contents))[0]
    query = f"replication=2&user-allocations={','.join(peer.peer_id for peer in followers)}"
    requests = (f"POST /pins/{cid}?{query}".encode() for cid in files)
    if len(list(send_each(port_of(leader.url), 32, requests))) != len(files):
        raise InvalidRun("not all pins were acknowledged")
    wait_for_pins(holders[1:], list(files), pinned=True, began=perf_counter(), limit_s=_LIMIT_S)
    wait_until_idle(cluster.daemons)
    drain = ("peers", "drain", followers[-1].peer_id)

    def move() -> None:
        _command(leader, *(drain if name == _DRAIN else ("pin", "rebalance")))

    def check() -> None:
        if abs(len(moved := holders[0].pins() & files.keys()) - count) > 1:
            raise InvalidRun(f"{len(moved)} pins have moved instead of {count}")
        holders[0].check_held({cid: files[cid] for cid in moved})

    metric = Metric(f"moving {count} pins", "s")
    Steps(cluster.daemons, results, name).run(metric, move, with_writes=False, check=check)


def _uneven_pins(
    count: int, moves: int, daemons: Sequence[Daemon]
) -> Iterator[tuple[bytes, bytes]]:
    """Yield pins with two holders, of which the first member lacks ``moves`` for its share."""
    first, *others = (PeerID.parse(daemon.peer_id).multihash for daemon in daemons)
    part, held = _SHARE - moves / count, 0
    for number in range(count):
        holders = others
        if held < part * number:
            holders, held = [first, others[held % 2]], held + 1
        cid = parse_cid(PreparedPinset.cid(number))
        pin = Pin.of(cid, allocations=holders, replication_factor_min=2, replication_factor_max=2)
        yield cid, encode_pin(pin)


def _peak_mb(count: int, moves: int, results: Results) -> float | None:
    """Return the memory of the largest peer while it measures ``count`` pins and moves some of them."""
    with ExitStack() as stack:
        folder, pinset = stack.enter_context(scratch_folder()), PreparedPinset.cached(count, CACHE)
        ipfs = tuple(stack.enter_context(fake_ipfs(pinset, n, daemons=3)) for n in range(3))
        daemons = stack.enter_context(made_peers(folder, 3, ipfs=ipfs))
        with Path(folder, "state.bin").open("wb") as snapshot:
            snapshot.writelines(write_records(_uneven_pins(count, moves, daemons)))
        PreparedPinset(count, folder).store(daemons, is_go=False)
        cluster = CLUSTERS[OURS](daemons)
        cluster.pins = count
        cluster.start()
        leader = cluster.wait_for_leader()
        holders = [Holder(port_of(each)) for each in ipfs]
        peers = sorted(daemons, key=lambda each: each is not leader)
        ContentCluster(cluster, peers, holders, [], has_stand_ins=True).wait_for_metrics()
        cluster.wait_until(leader, partial(_knows_copies, 2 * count))

        def move() -> None:
            if not moves / 2 < (moved := _command(leader, "pin", "rebalance")) < 2 * moves:
                raise InvalidRun(f"{moved} pins have moved instead of about {moves}")

        steps, metric = Steps(cluster, results, OURS), Metric(f"a pinset of {count}", "s")
        return steps.run(metric, move, with_writes=False) and steps.details[metric][MEMORY]


def _knows_copies(count: int, daemon: Daemon) -> bool:
    members = json.loads(call(port_of(daemon.url), "GET /raft/overview"))["members"]
    # A pin of this pinset has at least one byte.
    return all(m["pinned_bytes"] is not None for m in members) and count <= sum(
        m["pinned_bytes"] + m["unsized_pins"] for m in members
    )


def _measure(plan: Plan, results: Results) -> None:
    moves = plan.size(_MOVED_PINS)
    for name in plan.turns([OURS, _DRAIN]) if plan.has_step("time") else ():
        with content_cluster(OURS, has_default_intervals=True) as cluster:
            _move(cluster, name, moves, results)
    if plan.has_step("memory"):
        small, large = (_peak_mb(plan.pins // part, moves, results) for part in (10, 1))
        if small and large:
            growth = Metric("ten times the pinset", "factor of the memory")
            results.add(growth, OURS, large / small)


PART: Final = Part(
    "rebalance",
    "A rebalance beside a drain, with {plan.content_percent} % of the loads",
    _measure,
    beside=_DRAIN,
    steps=("time", "memory"),
)
