"""The overview that each member of a cluster gathers, and what it says when members fail."""

import json
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from unittest.mock import patch

import pytest
import trio
import trio.testing

from keys.identity import Identity
from keys.peer_id import PeerID
from node.consensus.policy import policy_of
from node.consensus.services import consensus_methods
from node.monitoring.overview import Overview
from node.monitoring.raft_monitor import RaftMonitor
from node.rpc.client import RpcClient
from node.rpc.errors import RemoteError
from node.rpc.methods import PEER_REPORT
from node.rpc.peer_description import PeerDescription, encode_description
from node.rpc.peer_report import DiskReport, PeerReport, encode_report
from node.rpc.server import RpcServer
from node.rpc.wire import EMPTY_STRUCT, PROTOCOL_ID, ErrorType, encode_bytes
from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.errors import MalformedMessage
from tests.support.node.circuits import relay_report_of
from tests.support.node.fakes import (
    A,
    B,
    C,
    FakeConsensus,
    FakeDirectory,
    FakeTracker,
    fake_overview,
)
from tests.support.node.world import PEERS, World, a_world, pin, three_peers
from tests.support.waiting import eventually
from tests.unit.node.monitoring.named_events import named_events

NAMES = dict(zip(PEERS, ("node-1", "node-2", "node-3"), strict=True))


class Directory(FakeDirectory):
    def name_of(self, peer: PeerID) -> str:
        return NAMES[peer]

    def latest(self, peer: PeerID) -> PeerDescription:
        return PeerDescription(id=str(peer))


@dataclass
class Overviews:
    world: World
    by_peer: dict[PeerID, Overview]

    async def until(self, peer: PeerID, holds) -> dict:
        """Return the overview of ``peer`` as soon as it ``holds``."""
        return await eventually(self.by_peer[peer].gather, holds, within_s=60, every_s=0.1)


@asynccontextmanager
async def gathering(*, go_peers: bool = False, circuits: dict | None = None):
    """Run three peers that gather overviews; ``go_peers`` do not serve reports."""
    async with three_peers() as world, trio.open_nursery() as nursery:
        made = {}
        for peer, consensus in world.peers.items():
            host = world.swarm.host(peer)
            events = named_events(NAMES)
            monitor = RaftMonitor(events, heartbeat_timeout_s=1.0)
            nursery.start_soon(monitor.run, consensus.raft)
            overview = made[peer] = fake_overview(
                consensus,
                Directory(),
                FakeTracker(),
                RpcClient(host),
                raft_monitor=monitor,
                events=events,
            )
            overview.relay = lambda peer=peer: relay_report_of(peer, circuits or {})
            methods = consensus_methods(consensus) | ({} if go_peers else overview.methods())
            host.serve(PROTOCOL_ID, RpcServer(methods, policy_of(consensus)).handle)
        await trio.testing.wait_all_tasks_blocked()
        yield Overviews(world, made)
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_follower_tells_who_leads_and_how_far_each_member_lags(autojump_clock) -> None:
    async with gathering() as overviews:
        leader, asked = overviews.world.leader.peer_id, overviews.world.followers[0].peer_id

        body = await overviews.until(asked, lambda body: body["members"][2]["lag_entries"] == 0)

    assert NAMES[leader] == body["leader"]["name"]
    assert f"first leader since {NAMES[leader]} started" == body["leader"]["reason"]
    assert [0, 0, 0] == [member["lag_entries"] for member in body["members"]]
    assert (3, 2, 1) == (body["voters"], body["quorum"], body["may_fail"])
    assert [] == body["problems"]


@pytest.mark.slow
async def test_voters_with_full_disks_are_no_reserve_but_still_make_a_quorum(
    autojump_clock,
) -> None:
    async with gathering() as overviews:
        asked, may_fail = overviews.world.leader.peer_id, []
        for peer in PEERS:
            overviews.by_peer[peer].disk = lambda: DiskReport(is_full=True, is_low=True)
            body = await overviews.by_peer[asked].gather()
            may_fail.append(body["may_fail"])

    assert [0, 0, 0] == may_fail
    assert ["the disk is full"] * 3 == [text[8:24] for text in body["problems"]]


@pytest.mark.slow
async def test_full_disk_does_not_hide_the_problem_of_the_ipfs_daemon(autojump_clock) -> None:
    async with gathering() as overviews:
        overview = overviews.by_peer[overviews.world.leader.peer_id]
        overview.disk = lambda: DiskReport(is_full=True)
        overview.content.fields["ipfs_error"] = lambda: "Kubo is down"
        body = await overview.gather()

    assert body["problems"][0].endswith("it continues by itself. Also, Kubo is down")


async def test_survivor_that_waits_names_the_voter_and_reports_no_election() -> None:
    consensus = FakeConsensus(role=Role.FOLLOWER, leader=None, unreachable=())
    waiting = replace(consensus.status(), obstacle=f"the recovery waits for {C}. Start it")
    consensus.status = lambda: waiting
    overview = fake_overview(consensus, FakeDirectory(), FakeTracker(), Reporting())

    body = await overview.gather()

    assert (["the recovery waits for node-c", "Start it"], 1) == (
        body["problems"],
        body["may_fail"],
    )


async def test_voter_that_gets_no_entries_is_no_reserve(autojump_clock) -> None:
    async with gathering() as overviews:
        world = overviews.world
        leader, stuck = world.leader, world.followers[0]
        await overviews.until(leader.peer_id, lambda body: body["may_fail"] == 1)
        # The member answers heartbeats and reports no fault, like one that waits for a snapshot.
        stuck.raft._driver.core._state.is_disk_full = True
        await leader.log_pin(pin("a"))
        await trio.sleep(1)

        body = await overviews.by_peer[leader.peer_id].gather()

    assert 0 == body["may_fail"]


@pytest.mark.parametrize(("write_s", "may_fail"), [(1.5, 1), (8, 0)])
async def test_voter_is_no_reserve_once_its_disk_hangs(write_s: float, may_fail: int) -> None:
    consensus = FakeConsensus(role=Role.FOLLOWER, leader=None, unreachable=())
    status = consensus.status()
    consensus.status = lambda: replace(status, core=replace(status.core, disk_write_s=write_s))

    body = await fake_overview(consensus, FakeDirectory(), FakeTracker(), Reporting()).gather()

    assert may_fail == body["may_fail"]


@pytest.mark.parametrize(("not_ready", "may_fail"), [(None, 1), ("no-contact", 0)])
async def test_voter_that_never_heard_from_the_leader_is_no_reserve(not_ready, may_fail) -> None:
    # The fake leader reports no lag of its followers, and neither does a Go leader.
    consensus = FakeConsensus(role=Role.FOLLOWER, leader=B, unreachable=())
    client = Reporting({C: not_ready})

    body = await fake_overview(consensus, FakeDirectory(), FakeTracker(), client).gather()

    assert may_fail == body["may_fail"]


@dataclass
class Reporting:
    not_ready: dict = field(default_factory=dict)

    async def call(self, peer: PeerID, *_: object, **__: object) -> bytes:
        report = PeerReport(
            has_ipfs=False, is_disk_full=False, leader=None, not_ready=self.not_ready.get(str(peer))
        )
        return encode_report(report)


@pytest.mark.slow
@pytest.mark.parametrize("is_joining", [True, False])
async def test_peer_outside_a_cluster_tells_whether_it_asks_to_be_added(
    autojump_clock, is_joining
) -> None:
    async with a_world() as world, world.peer(PEERS[0], None) as consensus:
        events = named_events(NAMES)
        overview = fake_overview(
            consensus,
            Directory(),
            FakeTracker(),
            RpcClient(world.swarm.host(PEERS[0])),
            raft_monitor=RaftMonitor(events, heartbeat_timeout_s=1.0),
            events=events,
        )
        overview.absence.exists = is_joining
        problems = (await overview.gather())["problems"]

    assert is_joining == any("asks to be added" in problem for problem in problems)


@pytest.mark.slow
async def test_leader_after_a_transfer_names_the_former_leader(autojump_clock) -> None:
    async with gathering() as overviews:
        old, new, asked = (c.peer_id for c in (overviews.world.leader, *overviews.world.followers))
        await overviews.world.leader.transfer_leadership(new, timeout_s=10)

        body = await overviews.until(asked, lambda body: _leads(body, new))

    assert f"{NAMES[old]} transferred its leadership" == body["leader"]["reason"]


@pytest.mark.slow
async def test_leader_after_a_failure_tells_how_long_the_former_one_was_silent(
    autojump_clock,
) -> None:
    async with gathering() as overviews:
        old, asked = overviews.world.leader.peer_id, overviews.world.followers[0].peer_id
        overviews.world.cut_off(old)

        body = await overviews.until(asked, lambda b: not _leads(b, old) and _has_reason(b))

    reason = body["leader"]["reason"]
    assert reason.startswith(f"elected because {NAMES[old]} did not respond for ")
    assert 1 <= float(reason.split()[-2]) < 5
    assert 0 == body["may_fail"]
    assert body["problems"][0].startswith(f"{NAMES[old]}: does not respond")


@pytest.mark.slow
async def test_member_without_a_quorum_names_the_voters_that_do_not_respond(autojump_clock) -> None:
    async with gathering() as overviews:
        first, second, asked = PEERS
        overviews.world.cut_off(first)
        overviews.world.cut_off(second)

        body = await overviews.until(asked, lambda body: body["leader"] is None)

    assert -1 == body["may_fail"]
    causes = [problem.partition(":")[0] for problem in body["problems"]]
    assert [NAMES[first], NAMES[second], "no leader"] == causes


class RefusingPeers:
    """An RPC client of a peer that is no member for the others."""

    async def call(self, peer: PeerID, *_arguments: object, timeout_s: float, **_options) -> bytes:
        raise RemoteError("client does not have permissions", ErrorType.AUTHORISATION)


@dataclass
class OtherMembers(FakeDirectory):
    """Knows which members the other peers list."""

    members: tuple[str, ...] = ()

    def latest(self, peer: PeerID) -> PeerDescription:
        return replace(super().latest(peer), cluster_peers=self.members)


@pytest.mark.parametrize(("members", "is_removed"), [((B, C), True), ((), False), ((A, B), False)])
async def test_peer_that_the_others_removed_says_what_to_do(
    members: tuple[str, ...], *, is_removed: bool
) -> None:
    """A peer with an empty folder refuses everybody, and knows no members."""
    consensus = FakeConsensus(role=Role.FOLLOWER, leader=None)
    overview = fake_overview(
        consensus, OtherMembers(members=members), FakeTracker(), RefusingPeers()
    )

    problems = (await overview.gather())["problems"]

    assert is_removed == ("the other members removed this peer" in problems[0])


@pytest.mark.slow
async def test_values_that_a_go_leader_does_not_tell_are_null(autojump_clock) -> None:
    async with gathering(go_peers=True) as overviews:
        asked = overviews.world.followers[0].peer_id

        body = await overviews.by_peer[asked].gather()

    assert (None, None) == (body["leader"]["since"], body["leader"]["reason"])
    assert {None} == {member["lag_entries"] for member in body["members"]}
    assert 1 == body["may_fail"]


@pytest.mark.slow
@pytest.mark.parametrize(("error", "pairs"), [("", 1), ("dial backoff", 0)])
async def test_a_pair_is_named_if_only_a_go_member_reaches_both(
    autojump_clock, error: str, pairs: int
) -> None:
    async with gathering(go_peers=True) as overviews:
        world = overviews.world
        hub, (asked, other) = world.leader.peer_id, (each.peer_id for each in world.followers)

        async def peers(_caller, _arguments):
            yield encode_description(PeerDescription(id=str(other), error=error))
            await trio.sleep_forever()  # Go waits for another member that does not answer.

        server = RpcServer({}, streams={"Cluster.Peers": peers})
        world.swarm.host(hub).serve(PROTOCOL_ID, server.handle)
        world.network.cut(str(asked), str(other))
        await trio.sleep(10)

        body = await overviews.by_peer[asked].gather()

    assert [sorted((str(asked), str(other)))] * pairs == body["unconnected"]


@pytest.mark.slow
async def test_peer_outside_the_cluster_gets_no_report(autojump_clock) -> None:
    async with gathering() as overviews:
        stranger = RpcClient(overviews.world.swarm.host(Identity(bytes([8]) * 32).peer_id))

        with pytest.raises(RemoteError, match="permissions to call Cluster"):
            await stranger.call(PEERS[0], PEER_REPORT, EMPTY_STRUCT, timeout_s=5)


GOOD = {
    "has_ipfs": True,
    "is_disk_full": False,
    "leader": {
        "since": "2026-12-18T19:00:00Z",
        "reason": "",
        "commit_p99_s": None,
        "members": {},
        "round_trip_s": 0,
    },
}


@pytest.mark.parametrize(
    "text",
    [
        "[]",
        "[" * 100_000,
        json.dumps(GOOD | {"has_ipfs": 1}),
        json.dumps(GOOD | {"leader": GOOD["leader"] | {"since": "yesterday"}}),
        json.dumps(GOOD | {"leader": GOOD["leader"] | {"commit_p99_s": float("inf")}}),
        json.dumps(GOOD | {"leader": GOOD["leader"] | {"members": {"a": {"lag_s": 1}}}}),
    ],
)
def test_malformed_report_of_a_peer_is_refused(text: str) -> None:
    with pytest.raises(MalformedMessage):
        PEER_REPORT.reply.decode(encode_bytes(text.encode()))


def _leads(body: dict, peer: PeerID) -> bool:
    return body["leader"] is not None and body["leader"]["id"] == str(peer)


def _has_reason(body: dict) -> bool:
    return body["leader"] is not None and body["leader"]["reason"] is not None


async def test_voter_with_a_full_disk_counts_as_failed(autojump_clock) -> None:
    class Client:
        async def call(self, peer: PeerID, *_: object, timeout_s: float, **_options) -> bytes:
            return encode_report(PeerReport(has_ipfs=True, is_disk_full=True, leader=None))

    overview = fake_overview(FakeConsensus(), FakeDirectory(), FakeTracker(), Client())

    body = await overview.gather()

    assert -1 == body["may_fail"]
    assert ["node-c: does not respond", "node-b: the disk is full"] == [
        text.partition(" for ")[0].partition(";")[0] for text in body["problems"]
    ]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("round_trip_s", "advice"),
    [
        (0.04, []),
        (0.08, ["80 ms: set leader_lease_timeout to 1s"]),
        (
            0.2,
            [
                f"200 ms: set {key}_timeout to 2s"
                for key in ("heartbeat", "election", "leader_lease")
            ],
        ),
    ],
)
async def test_any_member_recommends_timeouts_for_the_farthest_voter(
    autojump_clock, round_trip_s: float, advice: list[str]
) -> None:
    async with gathering() as overviews:
        leader, (far, asked) = overviews.world.leader, overviews.world.followers
        for one, other in ((leader, far), (far, leader)):
            overviews.world.network.set_delay(
                str(one.peer_id), str(other.peer_id), round_trip_s / 2
            )

        body = await overviews.by_peer[asked.peer_id].gather()

    assert [f"a round trip takes {each} on all members" for each in advice] == body["problems"]


@pytest.mark.slow
async def test_relayed_pair_is_a_note_and_its_relay_may_not_fail(autojump_clock) -> None:
    circuits = {}
    async with gathering(circuits=circuits) as overviews:
        hub = overviews.world.leader.peer_id
        one, two = sorted((each.peer_id for each in overviews.world.followers), key=str)
        await overviews.until(one, lambda body: body["may_fail"] == 1 and not body["problems"])
        circuits[one, two] = hub

        body = await overviews.by_peer[one].gather()

    assert [{"members": [str(one), str(two)], "relay": str(hub)}] == body["relayed"]
    assert (0, []) == (body["may_fail"], body["problems"])
    note = f"{NAMES[one]} and {NAMES[two]} reach each other only through {NAMES[hub]}"
    assert note in body["notes"]


@pytest.mark.slow
async def test_member_that_has_not_heard_from_the_leader_does_not_look_up_to_date(
    autojump_clock,
) -> None:
    async with gathering() as overviews:
        leader, (asked, restarted) = overviews.world.leader, overviews.world.followers
        await overviews.until(asked.peer_id, lambda body: not body["problems"])
        before = restarted.status()
        core = replace(before.core, leader=None, last_leader_contact_s=None, has_heard_leader=False)
        restarted.status = lambda: replace(before, core=core)

        for member in (leader, asked, restarted):
            body = await overviews.by_peer[member.peer_id].gather()
            row = body["members"][PEERS.index(restarted.peer_id)]
            assert ("no-contact", None) == (row["not_ready"], row["lag_entries"])
            assert any("has not heard from" in text for text in body["problems"])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("cause", "lease_s", "is_advised"),
    [("delay", 0.5, True), ("delay", 1, False), ("outage", 0.5, False), ("transfer", 0.5, False)],
)
async def test_short_lease_is_named_after_it_has_caused_an_election(
    autojump_clock, cause: str, lease_s: float, is_advised: bool
) -> None:
    async with gathering() as overviews:
        world, network = overviews.world, overviews.world.network
        leader, asked = world.leader, overviews.by_peer[world.followers[0].peer_id]
        driver, term = leader.raft._driver, leader.raft.current_term
        driver.reload_config(replace(driver.config, leader_lease_timeout_s=lease_s))
        if cause == "transfer":
            await leader.transfer_leadership(None, timeout_s=5)
        elif cause == "outage":
            world.cut_off(leader.peer_id)
            await trio.sleep(20)
            network.heal()
        else:
            with patch.object(network, "delay_s", lambda *_: lease_s + 0.2):
                await trio.sleep(lease_s + 0.2)
        await trio.sleep(10)

        assert leader.raft.current_term > term
        notes = [note for note in (await asked.gather())["notes"] if "lease" in note]

    advice = "stopped leading after 500 ms without answers: set leader_lease_timeout to 1s on all members"
    assert [f"{NAMES[leader.peer_id]} {advice}"] * is_advised == notes
