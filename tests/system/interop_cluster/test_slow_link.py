"""Content and snapshots cross a link of 6 Mbit/s, and the leader stays.

There are two voters, so the lease depends on that link.
"""

import json
import os
import random
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager
from pathlib import Path

import pytest

from pinstate.cid import cid_text, parse_cid, raw_sha256_cid
from tests.support.long_cases import first_in_ci
from tests.support.processes.daemons import Daemon
from tests.system.content_chaos.disks import damage
from tests.system.interop_cluster.manual import run
from tests.system.interop_cluster.nat import NatCluster, open_nat_cluster, pair_of, relays

pytestmark = [pytest.mark.alone, pytest.mark.go, pytest.mark.root]

_FILE_BYTES = 1 << 19
_LARGE_BYTES = 12_000_000
_ENVIRONMENT = {"CLUSTER_RAFT_TRAILINGLOGS": "1"}


def allocation(*holders: Daemon) -> dict[str, object]:
    return {"replication": len(holders), "user-allocations": ",".join(h.peer_id for h in holders)}


def upload(sender: Daemon, *holders: Daemon) -> dict[str, bytes]:
    """Upload four files at once, and return their contents by CID."""

    def upload_one(data: bytes) -> tuple[str, bytes]:
        query = {"stream-channels": "false", "cid-version": 1, **allocation(*holders)}
        with sender.http() as http:
            answer = http.post("/add", params=query, files={"file": data})
        return answer.raise_for_status().json()[-1]["cid"], data

    with ThreadPoolExecutor(4) as pool:
        return dict(
            pool.map(upload_one, [os.urandom(_FILE_BYTES // 2).hex().encode() for _ in range(4)])
        )


def is_stored(holder: Daemon, files: dict[str, bytes]) -> bool:
    return holder.holds(*files) and all(holder.kubo.read(c) == d.decode() for c, d in files.items())


def move_content(cluster: NatCluster, sender: Daemon, receiver: Daemon) -> None:
    """Send content over the link in each way: by an upload, a read, a move and a healing."""
    assert is_stored(receiver, upload(sender, sender, receiver))

    files = upload(sender, sender)
    with receiver.http() as http, ThreadPoolExecutor(4) as pool:
        read = pool.map(lambda cid: http.get(f"/ipfs/{cid}").content, files)
        assert list(files.values()) == list(read)

    with sender.http() as http:
        for cid in files:
            http.post(f"/pins/{cid}", params=allocation(sender, receiver)).raise_for_status()
    cluster.wait_until(lambda: is_stored(receiver, files), "the new holder has the files")

    for leaf in receiver.kubo.run("refs", *files).split():
        assert damage(receiver.kubo.folder, parse_cid(leaf), "block deleted", random.Random(0))
    run(receiver, "pin", "verify", *files)
    assert is_stored(receiver, files)


def send_snapshot(cluster: NatCluster, leader: Daemon, newcomer: Daemon, folder: Path) -> None:
    """Let ``newcomer`` join when 2 MB of pins are only in a snapshot."""
    pins = [
        {"cid": cid_text(raw_sha256_cid(bytes([n]))), "metadata": {"x": os.urandom(4000).hex()}}
        for n in range(250)
    ]
    (folder / "pins.json").write_text("\n".join(map(json.dumps, pins)))
    run(leader, "pin", "import", str(folder / "pins.json"))
    run(leader, "snapshot", "save", str(folder / "backup"))
    cluster.join(newcomer)
    cluster.wait_until(lambda: newcomer.pins() == leader.pins(), "the newcomer has the pinset")
    assert 0 < newcomer.status()["snapshot_index"]


def fetch_with_kubo(sender: Daemon, receiver: Daemon, folder: Path) -> None:
    """Fill the link with a transfer between the two Kubos, and write meanwhile."""
    (folder / "large").write_bytes(os.urandom(_LARGE_BYTES))
    root = sender.kubo.run("add", "-Q", str(folder / "large")).strip()
    with ThreadPoolExecutor(1) as pool, sender.http() as http:
        fetch = pool.submit(receiver.kubo.run, "refs", "-r", root)
        while wait([fetch], timeout=1).not_done:
            query = {"name": os.urandom(4).hex(), **allocation(sender)}
            http.post(f"/pins/{root}", params=query).raise_for_status()
        fetch.result()
    assert _LARGE_BYTES <= receiver.kubo.post("bitswap/stat")["DataReceived"]


@contextmanager
def steady_leader(
    tmp_path: Path,
    is_relayed: bool,
    is_leader_slow: bool,
    prepare: Callable[[NatCluster], None],
    **environment: str,
) -> Iterator[tuple[NatCluster, Daemon, Daemon]]:
    """Yield a cluster, its leader and the other voter. Afterwards, check that there was no election."""
    places = "python python:cone" + " python:cone" * (is_relayed + is_leader_slow)
    with open_nat_cluster(tmp_path, places, environment=_ENVIRONMENT | environment) as cluster:
        hub, slow, *others = cluster.members
        prepare(cluster)
        fast = others.pop(0) if is_relayed else hub
        cluster.join(*(member for member in (slow, fast) if member is not hub))
        cluster.wait_until_ready(*(m for m in cluster.members if m not in others))
        leader, follower = (slow, fast) if is_leader_slow else (fast, slow)
        cluster.wait_until(lambda: hub.status()["quorum"] == 2, "a second voter")
        if is_relayed:
            cluster.wait_until(lambda: pair_of(slow, fast) in relays(hub), "the pair is relayed")
            cluster.wait_until(
                lambda: 0 == hub.command("peers", "demote", hub.peer_id).returncode,
                "the relay is no voter",
            )
        if leader.status()["role"] != "Leader":
            run(leader, "leader", "transfer", leader.peer_id)
        term = leader.wait_until(lambda status: status["role"] == "Leader")["term"]
        cluster.nats[slow.name].throttle("rate 6mbit burst 32kb latency 50ms")

        yield cluster, leader, follower
        if is_leader_slow:
            send_snapshot(cluster, leader, others[0], tmp_path)

        status = leader.status()
        assert ("Leader", term) == (status["role"], status["term"])


@pytest.mark.timeout(300, func_only=True)
@pytest.mark.parametrize("algorithm", first_in_ci(1, ["cubic", "bbr"]))
@pytest.mark.parametrize("is_leader_slow", first_in_ci(1, [False, True]))
@pytest.mark.parametrize("is_relayed", first_in_ci(1, [False, True]))
def test_no_transfer_causes_an_election(
    nftables: None, tmp_path: Path, is_relayed: bool, is_leader_slow: bool, algorithm: str
) -> None:
    """The peers have the timeouts that ``init`` writes, and connect their Kubos."""

    def prepare(cluster: NatCluster) -> None:
        for nat in cluster.nats.values():
            nat.use_congestion_control(algorithm)

    with steady_leader(tmp_path, is_relayed, is_leader_slow, prepare) as (
        cluster,
        leader,
        follower,
    ):
        hub, slow, *_ = cluster.members
        cluster.wait_until(lambda: slow.kubo.run("swarm", "peers"), "the Kubos are connected")
        sockets = subprocess.check_output(
            ["ss", "-Hti", "state", "established", "dst", "10.78.1.2"], text=True
        )
        assert {algorithm} == {line.split()[0] for line in sockets.splitlines()[1::2]}

        move_content(cluster, leader, follower)
        fetch_with_kubo(*((slow, hub) if is_leader_slow else (hub, slow)), tmp_path)


@pytest.mark.timeout(300, func_only=True)
@pytest.mark.parametrize(
    ("is_relayed", "is_leader_slow"),
    [
        (True, False),
        pytest.param(True, True, marks=pytest.mark.long),
        pytest.param(False, False, marks=pytest.mark.long),
        pytest.param(False, True, marks=pytest.mark.long),
    ],
)
def test_no_transfer_between_peers_outlasts_the_lease_of_an_older_folder(
    nftables: None, tmp_path: Path, is_relayed: bool, is_leader_slow: bool
) -> None:
    """The Kubos cannot reach each other, so all content shares a connection with the heartbeats."""

    def prepare(cluster: NatCluster) -> None:
        cluster.members[1].kubo.run("swarm", "filters", "add", "/ip4/0.0.0.0/ipcidr/0")

    with steady_leader(
        tmp_path, is_relayed, is_leader_slow, prepare, CLUSTER_RAFT_LEADERLEASETIMEOUT="500ms"
    ) as (cluster, leader, follower):
        move_content(cluster, leader, follower)
        assert 0 == follower.kubo.post("bitswap/stat")["DataReceived"]
