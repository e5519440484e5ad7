"""The manual's procedures for a working cluster lose no content. Each test leaves three members."""

import os
import signal
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest

from keys.cluster_secret import ClusterSecret
from tests.support.processes.cluster import ADDRESS, Cluster, open_cluster, pinning
from tests.support.processes.daemons import Daemon, free_ports
from tests.system.interop_cluster.manual import (
    PATIENT,
    empty_ipfs,
    follows,
    join,
    repair,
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
    with open_cluster(tmp_path_factory.mktemp("routine"), "python python python") as cluster:
        yield cluster


@follows("Backup", "Undoing a removal", "Pin lists", "Forms")
def test_mistaken_removal_is_undone_and_a_list_keeps_options(
    cluster: Cluster, tmp_path: Path
) -> None:
    first, second, _ = cluster.members
    backup = str(tmp_path / "backup.tar")
    with sole_copies(cluster) as files:
        cid = files.add(second)
        run(first, "snapshot", "save", backup)
        run(first, "pin", "rm", "--wait", cid)
        run(first, "pin", "import", "-", stdin=run(first, "snapshot", "inspect", "--pins", backup))
        cluster.wait_until(lambda: second.holds(cid), "the pin is back")
        before = first.get("/allocations")

        run(first, "pin", "import", "-", stdin="".join(f"{each} kept\n" for each in files.texts))

        assert before == first.get("/allocations")
        assert "kept" == stored_pin(first, cid)["name"]


@follows("Changing and removing pins", "The options of a pinned CID")
@pytest.mark.long
def test_new_version_gets_the_options_of_the_old_one_which_gets_an_expiry(cluster: Cluster) -> None:
    first, second, _ = cluster.members
    with sole_copies(cluster) as files:
        old, new = files.add(second), files.add(second)
        run(first, "pin", "add", "--keep-options", "--name", "site", old)
        run(first, "pin", "rm", "--name", "kept", old)

        run(first, "pin", "update", "--wait", old, new)
        run(first, "pin", "add", "--keep-options", "--name", "site", "--expire-in", "30d", old)

        old_pin, new_pin = stored_pin(first, old), stored_pin(first, new)
        assert "site" == old_pin["name"] == new_pin["name"]
        assert [second.peer_id] == old_pin["allocations"] == new_pin["allocations"]
        assert "0001-01-01T00:00:00Z" == new_pin["expire_at"] != old_pin["expire_at"]


@follows("The pinning service", "Status and web page", "Transferring leadership")
def test_remote_pin_is_kept_under_a_new_leader(cluster: Cluster) -> None:
    first, _, user = cluster.members
    with sole_copies(cluster) as files:
        url = f"http://127.0.0.1:{first.pinning_port}"
        user.kubo.run("pin", "remote", "service", "add", "cluster", url, "unused")
        user.kubo.run("pin", "remote", "add", "--service=cluster", files.create(user))
        follower = next(m for m in cluster.members if m.status()["role"] != "Leader")

        assert follower.peer_id in run(first, "leader", "transfer", follower.name)
        assert follower.name in run(first, "status")


@follows("Who holds the content", "Repairing pins")
def test_emptied_ipfs_daemon_gets_its_content_back(cluster: Cluster) -> None:
    first, second, _ = cluster.members
    with sole_copies(cluster) as files:
        recovered, repaired = files.add(first, second), files.add(first, second)
        for cid in (recovered, repaired):
            second.kubo.post("pin/rm", arg=cid)
        second.kubo.collect_garbage()

        assert "too few copies     2 pins" in run(first, "pin", "repair", "--dry-run")
        run(first, "pin", "recover", recovered)
        cluster.wait_until(lambda: second.holds(recovered), "the content is fetched again")
        repair(first)
        assert second.holds(repaired)


@follows("Pins that fail", "Pins during a garbage collection")
def test_incomplete_pin_holds_up_no_collection_and_is_completed_by_an_upload(
    cluster: Cluster, tmp_path: Path
) -> None:
    holder, text = cluster.members[0], os.urandom(300_000).hex()
    with sole_copies(cluster) as files:
        cid = holder.kubo.add(text)
        holder.kubo.run("block", "rm", holder.kubo.run("refs", cid).split()[0])
        run(holder, "pin", "add", "-r", "1", "--allocations", holder.peer_id, "--name", "n", cid)
        pinning_here = "/pins?local=true&filter=pinning"
        cluster.wait_until(lambda: holder.get(pinning_here), "the holder waits for the block")

        assert "refused" in run(holder, "ipfs", "gc", "--local", "--force", code=1)
        files.add(holder)
        (tmp_path / "file").write_text(text)
        run(holder, "add", "--keep-options", str(tmp_path / "file"))

        files.texts[cid] = text
        assert "n" == stored_pin(holder, cid)["name"]


def _set_repair_after(member: Daemon, duration: str) -> None:
    with member.settings() as service:
        service["consensus"].setdefault("raft_node", {})["repair_after"] = duration


@follows("Automatic repair")
def test_copy_of_a_stopped_member_is_restored_without_a_command(cluster: Cluster) -> None:
    first, second, down = cluster.members
    with sole_copies(cluster) as files:
        only_on_down = list(files.texts)[-1]
        cid = files.add(first, down)
        stop(second, down)
        _set_repair_after(second, "1s")
        start(second)

        cluster.wait_until(lambda: second.holds(cid), "another member stores the file")
        assert [down.peer_id] == stored_pin(first, only_on_down)["allocations"]
        stop(second)
        _set_repair_after(second, "10m")
        start(second, down)
        cluster.wait_until(lambda: not down.holds(cid), "the surplus copy is given up")


@follows(
    "Draining a peer", "Removing a peer", "Moving a cluster", "Changing the replication factor"
)
def test_drained_peer_is_removed_with_its_disk_and_added_again(cluster: Cluster) -> None:
    first, second, old = cluster.members
    with sole_copies(cluster) as files:
        on_all = files.add(*cluster.members)
        assert "too few members" in run(first, "peers", "drain", old.name, *PATIENT, code=1)
        run(first, "pin", "add", "--keep-options", "--replication", "2", "-", stdin=on_all)

        assert "may be removed" in run(second, "peers", "drain", old.name, *PATIENT)
        assert "\n0 pins left without a holder" in run(first, "peers", "rm", old.name)
        empty_ipfs(old)
        files.read_back(first, second)

        run(first, "peers", "add", old.multiaddr)
        run(first, "peers", "drain", "--cancel", old.peer_id)


@follows("When a change of voters is refused")
@pytest.mark.long
def test_running_voter_is_not_removed_while_another_is_down(cluster: Cluster) -> None:
    first, second, down = cluster.members
    stop(down)

    refusal = " ".join(run(first, "peers", "rm", second.name, code=1).split())

    assert ("writes would stop" in refusal, down.peer_id in refusal) == (True, True), refusal
    run(first, "pin", "add", first.kubo.add("written after the refusal"))
    start(down)
    cluster.wait_until_ready()
    cluster.remove_all_pins()


@follows("Non-voters")
def test_non_voter_holds_content_and_is_promoted_drained_and_removed(cluster: Cluster) -> None:
    first, second, holder = cluster.members
    with sole_copies(cluster) as files:
        run(first, "peers", "demote", holder.name)
        run(holder, "peers", "promote", holder.name)
        run(holder, "peers", "demote", holder.name)
        files.add(holder)
        assert "nonvoter" in run(holder, "peers", "ls")

        assert "may be removed" in run(second, "peers", "drain", holder.name, *PATIENT)
        assert "\n0 pins left without a holder" in run(first, "peers", "rm", holder.name)
        holder.wait_until(lambda status: status["standing"] == "removed")
        files.read_back(first, second)

        assert "is a voter" in run(first, "peers", "add", holder.multiaddr)
        run(first, "peers", "drain", "--cancel", holder.peer_id)


@follows("Replacing a lost peer", "Adding a peer")
def test_lost_peer_is_replaced_and_its_pins_are_repaired(cluster: Cluster) -> None:
    first, second, lost = cluster.members
    with sole_copies(cluster) as files:
        only_there = next(cid for cid in files.texts if lost.holds(cid))
        files.add(*cluster.members)
        files.add(second, lost)
        lost.stop(signal.SIGKILL)
        empty_ipfs(lost)
        first.wait_until(lambda status: status["leader"] not in {None, lost.peer_id})

        assert "1 pin left without a holder" in run(first, "peers", "rm", lost.peer_id)
        assert only_there in first.command("pin", "status", "--filter", "error").stdout
        join([lost], first)
        cluster.wait_until_ready()
        second.kubo.add(files.texts[only_there], chunker="size-16")
        repair(first)


@follows("Moving a cluster", "Addresses of peers", "After addresses changed")
@pytest.mark.long
def test_peer_continues_in_another_folder_at_another_address(
    cluster: Cluster, tmp_path_factory: pytest.TempPathFactory
) -> None:
    moved, other, _ = cluster.members
    with sole_copies(cluster) as files:
        stop(moved)
        # Later cases use this member, but pytest removes ``tmp_path`` when this case passes.
        moved.folder = moved.folder.rename(tmp_path_factory.mktemp("moved") / moved.name)
        address = f"/ip4/{ADDRESS}/tcp/{free_ports(1)[0]}"
        moved.multiaddr = f"{address}/p2p/{moved.peer_id}"
        with moved.settings() as service:
            service["cluster"]["listen_multiaddress"] = [address]
            service["cluster"]["announce_multiaddress"] = [address]
        files.add(other)

        start(moved)

        moved.wait_until(lambda status: status["pins"] == len(files.texts))


@follows("Without a quorum", "Settings", "Wide networks", "The HTTP API")
@follows("Roles")
def test_users_are_reloaded_and_a_lower_role_ends_a_watch(cluster: Cluster) -> None:
    member = cluster.members[0]
    bob = ("--force-http", "--basic-auth", "bob:b")

    def reload(role: str | None) -> None:
        reloads = member.said().count("reloaded; changed")
        users = {"ann": {"password": "a", "role": "read"}, "bob": {"password": "b", "role": role}}
        with member.settings() as service:
            service["consensus"]["raft_node"]["api_users"] = users if role else None
        member.process.send_signal(signal.SIGHUP)
        cluster.wait_until(lambda: member.said().count("reloaded; changed") > reloads, "a reload")

    reload("write")
    try:
        run(member, "status", "--basic-auth", "ann:a")
        assert "needs the role admin" in run(member, "pin", "repair", code=2)  # It acts as bob.
        assert "needs the role admin" in member.ctl(*bob, "ipfs", "gc").stdout
        assert 0 == member.ctl(*bob, "pin", "ls").returncode
        with member.http() as http, http.stream("GET", "/raft/watch", auth=("bob", "b")) as watch:
            reload("read")
            with pytest.raises(httpx.RemoteProtocolError):
                watch.read()
    finally:
        reload(None)


@follows("Switching an API off", "Who may change the cluster")
@pytest.mark.long
def test_voters_return_with_other_settings(cluster: Cluster) -> None:
    first, *others = cluster.members
    with sole_copies(cluster) as files:
        stop(*others)
        first.wait_until(lambda status: status["leader"] is None)
        first.kubo.collect_garbage()
        assert files.texts.keys() == first.pins()
        for member in others:
            with member.settings() as service:
                service["api"]["pinsvcapi"] = None
                service["consensus"]["raft"]["max_append_entries"] = 1024
                service["consensus"]["raft"]["leader_lease_timeout"] = "1s"
                service["consensus"]["raft_node"]["api_host_names"] = ["proxy"]
                service["consensus"]["raft_node"]["trusted_peers"] = [first.peer_id]

        start(*others)

        with others[0].http() as http:
            assert 200 == http.get("/id", headers={"Host": "proxy"}).status_code
            with pytest.raises(httpx.ConnectError):
                http.get(f"http://127.0.0.1:{others[0].pinning_port}/pins")


@follows("Changing the cluster's secret", "Restarting and upgrading")
@pytest.mark.timeout(240, func_only=True)
@pytest.mark.long
def test_cluster_accepts_writes_while_its_secret_is_changed(cluster: Cluster) -> None:
    members = cluster.members
    old, new = secret_of(members[0]), ClusterSecret.generate().reveal_hex()

    def wait_for_another(acknowledged: set[str]) -> None:
        before = len(acknowledged)
        cluster.wait_until(lambda: len(acknowledged) > before, "a pin is acknowledged")

    def restart(number: int, previous: str) -> None:
        member = members[number]
        with pinning(lambda: members[number - 1], clients=1, pause_s=0.25) as acknowledged:
            stop(member)
            wait_for_another(acknowledged)
            member.set_secrets(new, previous)
            member.start()
            wait_for_another(acknowledged)
            earlier = acknowledged.copy()
            cluster.wait_until(lambda: earlier <= member.pins(), "the peer has caught up")

    with sole_copies(cluster):
        for previous in (old, ""):
            for number in range(len(members)):
                restart(number, previous)

    assert all("the previous cluster secret" in member.said() for member in members)
