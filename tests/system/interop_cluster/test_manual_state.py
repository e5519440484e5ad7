"""The procedures that move a pinset by ``state export``. The peers have RSA and secp256k1 keys."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.other_key_types import rsa_identity, secp256k1_identity
from tests.support.processes.cluster import Cluster, open_cluster
from tests.support.processes.daemons import Daemon
from tests.system.interop_cluster.manual import Files, follows, run, start, stop

pytestmark = pytest.mark.ipfs_cluster


@pytest.fixture
def cluster(network: None, tmp_path: Path) -> Iterator[Cluster]:
    """Return two Go peers that have never run."""
    keys = (rsa_identity(), secp256k1_identity())
    with open_cluster(tmp_path, "go go", founders=0, keys=keys) as cluster:
        yield cluster


def pins_in(export: str) -> dict[str, dict[str, Any]]:
    return {pin["cid"]: pin for pin in map(json.loads, export.splitlines())}


def listed(member: Daemon) -> dict[str, dict[str, Any]]:
    return {pin["cid"]: pin for pin in member.get("/allocations")}


def start_go(cluster: Cluster, *members: Daemon) -> None:
    """Start Go daemons with CRDT. They panic if a request arrives before they have logged READY."""

    def count_ready() -> int:
        return sum(member.said().count("IPFS Cluster is READY") for member in members)

    for member in members:
        member.set_language("go")
        member.log.touch()
    expected = count_ready() + len(members)
    start(*members)
    cluster.wait_until(lambda: count_ready() == expected, "the Go daemons are ready")
    cluster.wait_until_ready(*members)


def use_crdt(member: Daemon, other: Daemon) -> None:
    """Give ``member`` the consensus and the datastore that Go's ``init`` writes by default."""
    with member.settings() as own:
        member.folder.joinpath("identity.json").rename(kept := member.log)
        member.service("init", "--force", "--consensus", "crdt")
        kept.replace(member.folder / "identity.json")
        of_go = json.loads((member.folder / "service.json").read_text())
        own |= {section: of_go[section] for section in ("consensus", "datastore")}
        own["consensus"]["crdt"]["rebroadcast_interval"] = "1s"
        own["cluster"]["disable_repinning"] = False
    (member.folder / "peerstore").write_text(f"{other.multiaddr}\n")


def store_of(member: Daemon) -> dict[str, bytes]:
    return {file.name: file.read_bytes() for file in (member.folder / "pebble").iterdir()}


@pytest.mark.long
@follows("Converting the cluster", "If the exports differ", "Going back")
def test_crdt_cluster_becomes_a_raft_cluster_and_goes_back(
    cluster: Cluster, tmp_path: Path
) -> None:
    first, second = members = cluster.members
    use_crdt(first, second)
    use_crdt(second, first)
    start_go(cluster, first, second)
    files = Files(cluster)
    removed, _, _ = files.add(second), files.add(first), files.add(second, **{"meta-a": "b"})
    cluster.wait_until_settled()
    stop(first)
    only_second = files.add(second)
    stop(second)

    exports = [tmp_path / f"{member.name}.json" for member in members]
    for member, export in zip(members, exports, strict=True):
        member.service("state", "export", "-f", str(export))
        member.set_language("python")
    stores = [store_of(member) for member in members]
    said = run(first, "migrate", "from-crdt", str(first.folder), *map(str, exports))
    start(first)
    join = ("--join", first.multiaddr)
    run(second, "migrate", "from-crdt", str(second.folder), str(exports[1]), *join)
    start(second)
    cluster.wait_until_ready()

    assert "3 pins; lacks 1 that others have" in said
    of_go = pins_in(exports[1].read_text())
    assert only_second in of_go
    assert [of_go, of_go] == [listed(member) for member in members]
    files.read_back()
    run(first, "pin", "rm", "--wait", removed)  # The pins that Go made are the cluster's.
    assert not second.holds(removed)
    del files.texts[removed]
    added = files.add(first)

    stop(first, second)
    run(first, "state", "export", "-f", str(latest := tmp_path / "latest.json"))
    assert stores == [store_of(member) for member in members]
    for member in members:
        for name in ("service.json", "peerstore"):
            (member.folder / f"{name}.crdt").replace(member.folder / name)
    first.service("state", "import", "-f", str(latest))
    second.service("state", "cleanup", "-f")
    start_go(cluster, first, second)
    cluster.wait_until_settled()
    assert of_go.keys() - {removed} | {added} == second.pins()
    files.read_back()


@follows("Exporting the pins", "Replacing the pins", "Resetting a peer")
def test_pinset_moves_between_go_and_python_peers_and_no_content_is_unpinned(
    cluster: Cluster, tmp_path: Path
) -> None:
    ours, other = cluster.members
    file = tmp_path / "pins.json"
    with ours.settings() as service:
        service["consensus"]["raft_node"]["bootstrap"] = True
    ours.set_language("python")
    start(ours)
    other.arguments = ("--bootstrap", ours.multiaddr)
    start(other)
    cluster.wait_until_ready()  # Go has verified the signatures of our metrics, and we Go's.
    files = Files(cluster)
    dropped, kept = files.add(ours), files.add(other, **{"expire-in": "1h", "meta-a": "b"})
    before = listed(ours)
    stop(other)
    ours.process.kill()  # The pins are only in the log.
    ours.wait()

    run(ours, "state", "export", "-f", str(file))
    other.service("state", "import", "-f", str(file))
    of_go = pins_in(other.service("state", "export"))
    assert before == pins_in(file.read_text()) == of_go
    run(ours, "state", "import", "-f", stdin=json.dumps(of_go[kept]))
    start(ours)
    run(other, "state", "cleanup", "-f")
    other.set_language("python")
    start(other)
    cluster.wait_until_ready()

    assert {kept: before[kept]} == listed(other)
    files.collect_garbage(cluster.members)
    assert [{ours.name}, {other.name}] == [files.readers(dropped), files.readers(kept)]
    assert dropped in run(ours, "pin", "leftovers")

    stop(ours, other)
    run(ours, "state", "cleanup", "-f")
    ours.start()
    assert 2 == ours.wait()  # It founds no second cluster.
    run(ours, "state", "cleanup", "-f", "--forget-cluster")
    start(ours)
    assert set() == ours.pins()
