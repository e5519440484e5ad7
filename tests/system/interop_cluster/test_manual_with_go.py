"""The manual's procedures lose no content that a Go member holds. Each test leaves both members."""

import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from keys.cluster_secret import ClusterSecret
from tests.support.processes.cluster import ADDRESS, Cluster, open_cluster
from tests.support.processes.daemons import Daemon
from tests.system.interop_cluster.manual import (
    PATIENT,
    follows,
    repair,
    replace,
    run,
    secret_of,
    sole_copies,
    start,
    stop,
    stored_pin,
)

pytestmark = pytest.mark.ipfs_cluster


@pytest.fixture(scope="module")
def cluster(network: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Return a cluster whose Python member leads at first."""
    with open_cluster(tmp_path_factory.mktemp("with-go"), "python go", founders=1) as cluster:
        ours, go = cluster.members
        go.arguments = ("--bootstrap", ours.multiaddr)
        start(go)
        go.arguments = ()
        yield cluster


@contextmanager
def unable_to_fetch(member: Daemon, source: Daemon) -> Iterator[None]:
    """Keep the IPFS daemons of both members apart during the block."""
    for kubo in (member.kubo, source.kubo):
        kubo.post("swarm/filters/add", arg=f"/ip4/{ADDRESS}/ipcidr/32")
    member.kubo.post("swarm/disconnect", arg=f"/p2p/{source.kubo.peer_id}")
    yield
    for kubo in (member.kubo, source.kubo):
        kubo.post("swarm/filters/rm", arg=f"/ip4/{ADDRESS}/ipcidr/32")
    member.kubo.connect(source.kubo)


@follows("Changing the replication factor")
def test_go_holder_keeps_the_only_copy_while_the_factor_is_lowered(cluster: Cluster) -> None:
    ours, go = cluster.members
    with sole_copies(cluster) as files:
        cid = files.add(go)
        with unable_to_fetch(ours, go):
            run(ours, "pin", "add", "--keep-options", "-r", "2", "-", stdin=cid)
            run(
                ours,
                "pin",
                "add",
                "--keep-options",
                "-r",
                "1",
                "--allocations",
                ours.peer_id,
                "-",
                stdin=cid,
            )
            files.add(go)  # The Go member has now applied the lower factor.
            go.kubo.collect_garbage()
            assert {go.name} == files.readers(cid)

        cluster.wait_until(lambda: not go.holds(cid), "the surplus holder is dropped")
        pin = stored_pin(ours, cid)
        assert ("kept", [ours.peer_id]) == (pin["name"], pin["allocations"])


@follows("Draining a peer")
def test_go_holder_is_drained_only_when_its_content_has_arrived(cluster: Cluster) -> None:
    ours, go = cluster.members
    with sole_copies(cluster) as files:
        with unable_to_fetch(ours, go):
            everywhere = files.create(go)
            run(ours, "pin", "add", "--wait", "--wait-limit", "1", everywhere)
            stalled = run(ours, "peers", "drain", go.name, "--stall-timeout", "0s", code=1)
            files.add(go)
            go.kubo.collect_garbage()
        assert "2 pins: no holder stores the content yet" in stalled

        assert "still takes new pins" in run(ours, "peers", "drain", go.name, *PATIENT)

        files.read_back(ours)


@follows("Sharded files", "Forms")
def test_sharded_file_of_a_go_peer_survives_imports_and_a_drain_and_is_removed_whole(
    cluster: Cluster,
) -> None:
    ours, go = cluster.members
    text = os.urandom(500_000).hex()
    query = {"shard": "true", "shard-size": 600_000, "replication": 1, "name": "sharded"}

    def parts() -> dict[str, str]:
        return {
            p["cid"]: p["type"] for p in ours.get("/allocations") if p["cid"] not in files.texts
        }

    def statuses() -> set[str]:
        [status] = ours.get(f"/pins/{root}")
        return {peer["status"] for peer in status["peer_map"].values()}

    def is_loss_reported(shard: str) -> bool:
        """A count of the copies can restore the pin before the status is read. It is then lost again."""
        if ours.holds(shard):
            ours.kubo.post("pin/rm", arg=shard)
        return f"no member reports its part {shard} as stored" in run(ours, "pin", "status", root)

    with sole_copies(cluster) as files:
        with go.http() as http:
            added = http.post(
                "/add",
                params=query | {"user-allocations": go.peer_id},
                files={"file": text.encode()},
            )
        added.raise_for_status()
        cluster.wait_until_settled()
        before = parts()
        [root] = [cid for cid, kind in before.items() if kind == "meta-pin"]
        assert {"meta-pin", "clusterdag-pin", "shard-pin"} == set(before.values())
        exported = "\n".join(map(json.dumps, go.get("/allocations")))
        for member in cluster.members:
            refused = run(member, "pin", "import", "-", stdin=exported, code=2)
            assert "part of a sharded pin" in refused
            run(member, "pin", "import", "-", stdin="\n".join(before))
        run(ours, "peers", "drain", go.name, *PATIENT)
        files.read_back()
        assert (before, True) == (parts(), text == ours.kubo.read(root))

        assert {"sharded"} == statuses()

        shard = next(cid for cid, kind in before.items() if kind == "shard-pin")
        cluster.wait_until(lambda: is_loss_reported(shard), "the status names the lost shard")
        run(ours, "pin", "recover", shard)
        cluster.wait_until(lambda: {"sharded"} == statuses(), "the shard is stored again")

        run(ours, "pin", "rm", "--wait", root)

        assert {} == parts()
        assert not any(ours.holds(cid) for cid in before)
    assert [None, None] == [member.kubo.read(root) for member in cluster.members]


@follows("How to migrate a cluster", "How to go back to Go", "Different pinsets")
@follows("Changing the cluster's secret", "A new secret")
def test_go_holder_is_migrated_and_returns_with_a_new_secret(cluster: Cluster) -> None:
    ours, go = cluster.members
    old, new = secret_of(ours), ClusterSecret.generate().reveal_hex()
    with sole_copies(cluster) as files:
        replace(go, "python")
        cluster.wait_until_ready()
        run(ours, "check", "--repair")
        run(go, "check")
        files.read_back()

        repair(go)
        stop(ours)
        ours.set_secrets(new, old)
        ours.start()
        ours.wait_until(bool)  # A Go daemon shuts down if it finds no leader within 15 s.
        go.set_secrets(new)
        replace(go, "go")


@follows("A majority is lost for good", "Recovering with Go members")
@pytest.mark.long
def test_go_holder_keeps_its_content_through_recover_cluster(
    cluster: Cluster, tmp_path: Path
) -> None:
    ours, go = cluster.members
    peers = tmp_path / "peers.json"
    peers.write_text(json.dumps([{"id": m.peer_id, "address": m.peer_id} for m in (ours, go)]))
    with sole_copies(cluster):
        stop(ours, go)
        ours.set_secrets(secret_of(ours))  # The last step of a change of the secret.

        run(go, "migrate", "from-go", str(go.folder))
        for member in (ours, go):
            run(member, "recover-cluster", str(peers))
        run(go, "migrate", "to-go")

        start(ours, go, leader="go")
