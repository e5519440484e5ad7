"""What Go and Python peers do together for the content of a cluster."""

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from secrets import token_hex

import pytest

from node.api.pin_names import has_record, names_of, without_record
from pinstate.pin_json import pin_from_json
from tests.support.processes.cluster import PATIENCE_S, Cluster, connect, open_cluster
from tests.support.processes.daemons import Daemon

pytestmark = pytest.mark.ipfs_cluster

_AT_ONCE = 256
_PINS = 12
"""Enough that each of three members is responsible for some of them, except once in 100 runs."""


@pytest.fixture(scope="module")
def cluster(network: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Return a cluster in which members replace a member that does not respond."""
    with open_cluster(
        tmp_path_factory.mktemp("cluster"),
        "python python go",
        leader="python",
        environment={
            "CLUSTER_DISABLEREPINNING": "false",
            "CLUSTER_RAFTNODE_APIWITHOUTPASSWORD": "true",  # Over libp2p, too.
        },
    ) as cluster:
        yield cluster


def test_wait_ends_when_all_members_hold_the_content(cluster: Cluster) -> None:
    held = []
    for member in cluster.members:
        cid = member.kubo.add(f"waited for at {member.name}")
        assert 0 == member.ctl("pin", "add", "--wait", cid).returncode
        held.append([holder.name for holder in cluster.members if holder.holds(cid)])

    assert 3 * [[member.name for member in cluster.members]] == held


@pytest.mark.parametrize(("asked", "holder"), [(0, 2), (2, 0)], ids=["python", "go"])
def test_garbage_collection_restores_a_lost_pin_of_the_other_language_first(
    cluster: Cluster, asked: int, holder: int
) -> None:
    member, text = cluster.members[holder], f"lost by member {holder}"
    cid, rubbish = member.kubo.add(text), member.kubo.add(f"rubbish of member {holder}")
    options = ["--replication", "1", "--allocations", member.peer_id]
    assert 0 == member.ctl("pin", "add", "--wait", *options, cid).returncode
    member.kubo.run("pin", "rm", cid)

    collected = cluster.members[asked].ctl("ipfs", "gc")

    assert "ERROR" not in collected.stdout
    assert (text, None) == (member.kubo.read(cid), member.kubo.read(rubbish))


def test_content_is_fetched_after_the_daemon_that_it_was_added_to_is_gone(cluster: Cluster) -> None:
    """Only our peer is to hold it."""
    ours, other, first = cluster.members
    cid = first.kubo.add("kept by a Python peer")

    options = ["--replication", "1", "--allocations", ours.peer_id]
    added = ours.ctl("pin", "add", "--wait", *options, cid)
    first.kubo.run("repo", "gc")
    first.kubo.stop()
    fetched = other.kubo.run("cat", cid)
    first.kubo.start()
    connect([member.kubo for member in cluster.members])

    assert 0 == added.returncode, added
    assert "kept by a Python peer" == fetched


def test_content_that_only_a_go_peer_holds_is_read_and_not_pinned(cluster: Cluster) -> None:
    reader, _, go = cluster.members
    text = token_hex(300_000)
    cid = go.kubo.add(text)
    options = ["--replication", "1", "--allocations", go.peer_id]
    assert 0 == go.ctl("pin", "add", "--wait", *options, cid).returncode

    with reader.http() as http:
        assert text == http.get(f"/ipfs/{cid}", timeout=PATIENCE_S).text
    assert not reader.holds(cid)


@pytest.mark.parametrize("number", [1, 2], ids=["python", "go"])
def test_sharded_upload_of_a_go_peer_is_read(cluster: Cluster, number: int) -> None:
    reader, _, go = cluster.members
    text = token_hex(1500)
    query = "shard=true&shard-size=1500&chunker=size-1000&replication=1&user-allocations="
    with go.http() as http:
        url = f"/add?{query}{cluster.members[number].peer_id}&name=sharded{number}"
        http.post(url, files={"file": text.encode()}, timeout=PATIENCE_S).raise_for_status()
    cluster.wait_until(lambda: reader.get("/allocations?filter=meta-pin"), "the file is pinned")
    [root] = (pin["cid"] for pin in reader.get("/allocations?filter=meta-pin"))
    assert len(reader.get("/allocations?filter=shard-pin")) > 1

    with reader.http() as http:
        found = http.get(f"/ipfs/{root}", timeout=PATIENCE_S).text
        http.delete(f"/pins/{root}", timeout=PATIENCE_S).raise_for_status()
    cluster.wait_until(lambda: not reader.get("/allocations?filter=meta-pin"), "it is removed")

    assert text == found


def test_expired_pins_are_removed_and_all_others_stay(cluster: Cluster) -> None:
    """Go peers would also remove pins that inherited an expiry. Ours state that a pin has none."""
    ours = cluster.members[0]
    expiring = [ours.kubo.add(f"expires {number}") for number in range(_PINS)]
    staying = [ours.kubo.add(f"stays {number}") for number in range(_PINS)]
    with ours.http() as http:
        for old, new in zip(expiring, staying, strict=True):
            http.post(f"/pins/{old}", params={"expire-in": "2s"}).raise_for_status()
            http.post(f"/pins/{new}").raise_for_status()

    cluster.wait_until(
        lambda: all(member.pins().isdisjoint(expiring) for member in cluster.members),
        "expired pins are removed",
    )
    cluster.wait_until_settled()

    for member in cluster.members:
        assert set(staying) <= member.pins()
        assert not any(map(member.holds, expiring))
        assert member.holds(*staying)


def test_ipfs_daemon_uses_a_python_peer_as_remote_pinning_service(cluster: Cluster) -> None:
    ours, _, user = cluster.members
    remote = ["pin", "remote"]
    url = f"http://127.0.0.1:{ours.pinning_port}"
    cid = user.kubo.add("pinned remotely")

    user.kubo.run(*remote, "service", "add", "cluster", url, "unused")
    user.kubo.run(*remote, "add", "--service=cluster", "--name=remote", cid)
    listed = user.kubo.run(*remote, "ls", "--service=cluster", "--name=remote")
    held = [member.name for member in cluster.members if member.holds(cid)]
    user.kubo.run(*remote, "rm", "--service=cluster", "--name=remote")
    cluster.wait_until(lambda: cid not in ours.pins(), "the pin is removed")

    assert f"{cid}\tpinned\tremote" == listed
    assert [member.name for member in cluster.members] == held


def test_recover_pins_what_was_unpinned_behind_the_back_of_a_peer(cluster: Cluster) -> None:
    cid = cluster.members[0].kubo.add("unpinned by an operator")
    assert 0 == cluster.members[0].ctl("pin", "add", "--wait", cid).returncode
    for member in cluster.members:
        member.kubo.run("pin", "rm", cid)

    status = cluster.members[0].ctl("status", cid).stdout
    recovered = cluster.members[0].ctl("recover", cid)
    cluster.wait_until(
        lambda: all(member.holds(cid) for member in cluster.members), "the content is pinned again"
    )

    assert len(cluster.members) == status.count("UNEXPECTEDLY_UNPINNED"), status
    assert 0 == recovered.returncode, recovered


@pytest.mark.long
def test_hundreds_of_pins_at_once_are_committed_through_followers(cluster: Cluster) -> None:
    """Go followers open a stream to the leader for each pin, and some of them fail."""
    ours = cluster.members[:2]  # One of them may lead.
    cids = [ours[0].kubo.add(f"at once {number}") for number in range(_AT_ONCE)]

    def pin(asked: Daemon, cid: str) -> int:
        with asked.http() as http:
            return http.post(f"/pins/{cid}").status_code

    with ThreadPoolExecutor(_AT_ONCE) as threads:
        answers = [list(threads.map(partial(pin, asked), cids)) for asked in ours]
    cluster.wait_until_settled()

    assert 2 * [_AT_ONCE * [200]] == answers
    assert all(member.holds(*cids) for member in cluster.members)


def test_ctl_reaches_the_api_of_a_python_peer_over_libp2p(cluster: Cluster) -> None:
    ours = cluster.members[0]
    service = json.loads((ours.folder / "service.json").read_text())
    secret = ["--secret", service["cluster"]["secret"]]

    over_libp2p = ours.ctl("--host", ours.multiaddr, *secret, "peers", "ls")

    assert (0, ours.ctl("peers", "ls").stdout) == (over_libp2p.returncode, over_libp2p.stdout)


_EDITS = {
    "the same options": ("--name a -r 2 --metadata k=v", {}),
    "fewer copies": ("--name a -r 1 --metadata k=v", {}),
    "more copies": ("--name a -r 3 --metadata k=v", {}),
    "a range of copies": ("--name a --rmin 1 --rmax 3 --metadata k=v", {}),
    "all members": ("--name a -r -1 --metadata k=v", {}),
    "the default factors": ("--name a --metadata k=v", {}),
    "an expiry": ("--name a -r 2 --metadata k=v --expire-in 1h", {}),
    "a later expiry": ("--name a -r 2 --metadata k=v --expire-in 3h", {}),
    "other metadata": ("--name a -r 2 --metadata x=y", {}),
    "direct": ("--name a -r 2 --metadata k=v --mode direct", {}),
    # docs/internals/divergences.md lists these differences.
    "no metadata": ("--name a -r 2", {"metadata": {"k": "v"}}),
    "another name": ("--name b -r 2 --metadata k=v", {"names": ["a", "b"]}),
    "no name": ("-r 2 --metadata k=v", {"names": ["a", ""]}),
}


def test_edits_by_ctl_give_the_same_pin_through_go_and_through_us(cluster: Cluster) -> None:
    ours, _, go = cluster.members

    def edited(asked: Daemon, title: str, flags: str) -> dict[str, object]:
        cid = ours.kubo.add(f"{title} at {asked.name}")
        first = "--name a -r 2 --metadata k=v --expire-in 2h"
        assert 0 == asked.ctl("pin", "add", "--ns", *first.split(), cid).returncode
        cluster.wait_until(lambda: cid in asked.pins(), "the asked member has the pin")
        code = asked.ctl("pin", "add", "--ns", *flags.split(), cid).returncode
        [fields] = ours.get(f"/allocations/{cid}?consistency=linearizable")
        pin = pin_from_json(fields)
        hours = pin.expire_at and round((pin.expire_at - pin.timestamp) / 3.6e12)
        return {
            key: fields[key]
            for key in fields.keys() - {"cid", "allocations", "timestamp", "expire_at"}
        } | {
            "metadata": dict(without_record(pin).metadata or {}),
            "names": list(names_of(pin)),
            "has_record": has_record(pin),
            "hours": hours,
            "is_done": code == 0,
        }

    for title, (flags, differences) in _EDITS.items():
        expected = edited(go, title, flags) | differences | {"has_record": "names" in differences}
        assert expected == edited(ours, title, flags), title
    cluster.remove_all_pins()


def test_members_replace_a_holder_that_does_not_respond(cluster: Cluster) -> None:
    """Go and Python peers are responsible for a part of the pins each. No pin loses a name or gets an expiry."""
    ours, lost, go = cluster.members
    cids = [ours.kubo.add(f"moves {number}") for number in range(_PINS)]
    options = {"replication": "1", "user-allocations": lost.peer_id}
    with ours.http() as http:
        old = ours.kubo.add("expires, and is the older version of all")
        http.post(f"/pins/{old}", params=options | {"name": "old", "expire-in": "1h"})
        for cid in cids:
            http.post(f"/pins/{cid}", params=options | {"name": "contract"}).raise_for_status()
            http.post(f"/pins/{cid}", params={"pin-update": old}).raise_for_status()
    cluster.wait_until_settled()
    lost.stop()

    def is_held(cid: str) -> bool:
        # The member that receives a request pins the content for a while, even if it is no holder.
        # So only a member in the pin's allocations shows that the lost holder was replaced.
        holders = ours.get(f"/allocations/{cid}")[0]["allocations"]
        return any(each.peer_id in holders and each.holds(cid) for each in (ours, go))

    cluster.wait_until(lambda: all(map(is_held, cids)), "other members hold the content")
    alerts = [member.ctl("health", "alerts").stdout for member in (ours, go)]
    lost.start()
    cluster.wait_until_ready()

    assert all(f"{lost.peer_id}: ping." in alert for alert in alerts), alerts
    pins = [pin_from_json(ours.get(f"/allocations/{cid}")[0]) for cid in cids]
    assert [(["contract", "old"], None)] * _PINS == [(list(names_of(p)), p.expire_at) for p in pins]
