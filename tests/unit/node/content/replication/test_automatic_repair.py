"""Three members count their copies, and repair pins without a command."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from types import SimpleNamespace
from unittest.mock import patch

import pytest
import trio

from keys.peer_id import PeerID
from node.account.space import NO_ROOM
from node.consensus import Consensus
from node.consensus.services import consensus_methods
from node.content.members.go_services import ContentServices
from node.content.members.member_trackers import MemberTrackers
from node.content.parts import ContentParts
from node.monitoring.balance_advice import room_notes
from node.rpc.client import RpcClient
from node.rpc.server import RpcServer
from node.rpc.wire import PROTOCOL_ID
from node.tracker.interface import PinInfo, TrackerStatus
from node.tracker.verification import DAMAGED, UNHEALABLE, Finding, Verification
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin
from tests.support.node.cluster_fakes import THIRD, Member, MetricStore
from tests.support.node.world import PEERS, World, three_peers
from tests.unit.node.content.counts.counted_tracker import Tracker

pytestmark = pytest.mark.slow

AFTER_S = 20.0
LATE_S = 18.0
"""For two counts, and for the repair to look at the queue."""
CONFIG = SimpleNamespace(
    state_sync_interval_s=300, pin_recover_interval_s=720, disable_repinning=True
)


@dataclass
class FailingTracker(Tracker):
    error: str = ""
    recovered: int = 0
    outage: str = ""

    async def status(self, cid: bytes) -> PinInfo:
        return replace(await super().status(cid), error=self.error)

    async def recover(self, cid: bytes) -> PinInfo:
        self.recovered += 1
        return await self.status(cid)

    def fail(self, error: str) -> None:
        self.held, self.error = TrackerStatus.PIN_ERROR, error


@dataclass
class Cluster:
    """Member a comes first among those that count, and c leads. x was removed."""

    world: World
    peers: dict[str, PeerID]
    monitor: MetricStore = field(default_factory=lambda: MetricStore(dict.fromkeys(PEERS, 1)))
    trackers: dict[str, FailingTracker] = field(default_factory=dict)
    parts: dict[str, ContentParts] = field(default_factory=dict)

    async def pin(self, holders: str, factor: int) -> None:
        allocations = [self.peers[name].multihash for name in holders]
        factors = {"replication_factor_min": factor, "replication_factor_max": factor}
        await self.world.leader.log_pin(
            Pin.of(raw_sha256_cid(b""), allocations=allocations, **factors)
        )

    def holders(self) -> str:
        names = {peer.multihash: name for name, peer in self.peers.items()}
        [pin] = self.world.leader.state().list()
        return "".join(names[peer] for peer in pin.allocations)

    def stop_ipfs(self, name: str) -> None:
        self.trackers[name].held = TrackerStatus.CLUSTER_ERROR
        del self.monitor.space[self.peers[name]]

    def start_ipfs(self, name: str) -> None:
        self.trackers[name].held = TrackerStatus.PINNED
        self.monitor.space[self.peers[name]] = 1


@asynccontextmanager
async def repairing(settings: Sequence[float | None] = (AFTER_S,) * 3) -> AsyncIterator[Cluster]:
    """``settings`` has ``repair_after`` of each member, or None for a follower."""
    async with three_peers() as world, trio.open_nursery() as nursery:
        order: list[Consensus] = [
            *sorted(world.followers, key=lambda c: str(c.peer_id)),
            world.leader,
        ]
        cluster = Cluster(
            world, dict(zip("abcx", [*(c.peer_id for c in order), THIRD], strict=True))
        )
        for name, consensus, after_s in zip("abc", order, settings, strict=True):
            host = world.swarm.host(consensus.peer_id)
            tracker = cluster.trackers[name] = FailingTracker(consensus)
            member = Member(consensus, cluster.monitor, client=RpcClient(host), tracker=tracker)
            own = {"repair_after_s": after_s, "follower_mode": after_s is None}
            parts = cluster.parts[name] = member.content(settings=vars(CONFIG) | own)
            counter = parts.counter
            services = ContentServices(tracker, member.ipfs, None, member.ipfs)
            methods = consensus_methods(consensus) | services.methods() | counter.methods()
            server = RpcServer(methods, streams=services.streams())
            host.serve(PROTOCOL_ID, server.handle)
            nursery.start_soon(parts.run)
        yield cluster
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("is_allocated", [True, False])
async def test_repair_that_waits_for_room_says_so_and_goes_on(
    autojump_clock, is_allocated: bool
) -> None:
    async with repairing() as cluster:
        cluster.monitor.full = {cluster.peers[name] for name in "bc"}
        if is_allocated:
            cluster.trackers["b"].fail(NO_ROOM)
        await cluster.pin("ab" if is_allocated else "a", 2)
        await trio.sleep(AFTER_S + 2 * LATE_S)
        assert "waits for room" in "".join(room_notes(cluster.parts["c"].counter.counts))

        cluster.monitor.full = set() if is_allocated else {cluster.peers["b"]}
        await trio.sleep(AFTER_S + 2 * LATE_S)

        assert ("ac", []) == (cluster.holders(), [*room_notes(cluster.parts["c"].counter.counts)])


async def test_move_to_an_absent_member_is_undone(autojump_clock) -> None:
    async with repairing() as cluster:
        cluster.stop_ipfs("b")
        await cluster.pin("abc", 2)
        await trio.sleep(AFTER_S + LATE_S)

        assert cluster.holders().startswith("ac")


@pytest.mark.parametrize("first", [AFTER_S, 0, None], ids=["on", "off", "follower"])
async def test_pin_of_an_absent_holder_is_repaired_whatever_the_first_member_does(
    autojump_clock, first: float | None
) -> None:
    async with repairing((first, AFTER_S, AFTER_S)) as cluster:
        await cluster.pin("ab", 2)
        cluster.stop_ipfs("b")
        await trio.sleep(AFTER_S)
        assert "ab" == cluster.holders()
        await trio.sleep(LATE_S)

        assert "ac" == cluster.holders()


@pytest.mark.parametrize(("has_stopped", "holders"), [(True, "ac"), (False, "ab")])
async def test_only_metrics_that_still_arrive_protect_a_silent_holder(
    autojump_clock, has_stopped: bool, holders: str
) -> None:
    async with repairing((1, 1, 1)) as cluster:
        await cluster.pin("ab", 2)
        cluster.trackers["b"].held = TrackerStatus.CLUSTER_ERROR
        if has_stopped:
            cluster.monitor.stopped_at[cluster.peers["b"]] = trio.current_time()
        await trio.sleep(1 + LATE_S)

        assert holders == cluster.holders()


async def test_two_short_outages_move_nothing(autojump_clock) -> None:
    async with repairing() as cluster:
        await cluster.pin("ab", 2)
        for _ in range(2):
            cluster.stop_ipfs("b")
            await trio.sleep(AFTER_S - 1)
            cluster.start_ipfs("b")
            await trio.sleep(7)

        assert "ab" == cluster.holders()


@pytest.mark.parametrize(
    ("holders", "factor", "repaired"),
    [("ax", 2, "ac"), ("a", 2, "ac"), ("x", 1, "x"), ("b", 1, "b")],
)
async def test_only_a_pin_with_a_confirmed_copy_gets_the_holders_that_it_lacks(
    autojump_clock, holders: str, factor: int, repaired: str
) -> None:
    async with repairing() as cluster:
        await cluster.pin(holders, factor)
        cluster.stop_ipfs("b")
        await trio.sleep(AFTER_S + LATE_S)

        assert repaired == cluster.holders()


@pytest.mark.parametrize(("error", "holders"), [(UNHEALABLE, "ac"), (DAMAGED, "ab")])
async def test_without_the_setting_only_an_unhealable_copy_is_replaced(
    autojump_clock, error: str, holders: str
) -> None:
    async with repairing((0, 0, 0)) as cluster:
        await cluster.pin("ab", 2)
        cluster.trackers["b"].fail(f"{error}: a block")
        await trio.sleep(LATE_S)

        assert holders == cluster.holders()


async def test_unhealable_copy_is_not_replaced_without_a_confirmed_copy(autojump_clock) -> None:
    async with repairing() as cluster:
        await cluster.pin("b", 1)
        cluster.trackers["b"].fail(f"{UNHEALABLE}: a block")
        await trio.sleep(AFTER_S + LATE_S)

        assert cluster.holders() == "b"


@pytest.mark.parametrize(
    ("status", "requests"), [(TrackerStatus.PIN_ERROR, 0), (TrackerStatus.UNEXPECTEDLY_UNPINNED, 1)]
)
async def test_working_holder_is_asked_to_fetch_a_lost_pin_but_not_a_failed_one(
    autojump_clock, status: TrackerStatus, requests: int
) -> None:
    async with repairing() as cluster:
        await cluster.pin("ab", 2)
        cluster.trackers["b"].held = status
        await trio.sleep(AFTER_S + LATE_S)

        assert ("ab", [0, requests, 0]) == (
            cluster.holders(),
            [t.recovered for t in cluster.trackers.values()],
        )


@pytest.mark.parametrize(
    ("holders", "factor", "after_s", "restored"),
    [("ax", 2, 600, "ac"), ("ab", 2, 600, "ab"), ("x", 1, 600, "x"), ("ax", 2, 0, "ax")],
    ids=["removed holder", "silent holder", "no copy", "repair is off"],
)
async def test_new_peer_takes_the_pins_of_a_removed_holder_at_once(
    autojump_clock, holders: str, factor: int, after_s: float, restored: str
) -> None:
    async with repairing((after_s,) * 3) as cluster:
        await cluster.pin(holders, factor)
        cluster.stop_ipfs("b")
        with trio.fail_after(5):
            await cluster.parts["c"].restore.run()

        assert restored == cluster.holders()


async def test_new_peer_restores_only_when_it_can_take_pins(autojump_clock) -> None:
    async with repairing((600,) * 3) as cluster, trio.open_nursery() as nursery:
        await cluster.pin("ax", 2)
        for name in "bc":
            cluster.stop_ipfs(name)
        nursery.start_soon(cluster.parts["c"].restore.run)
        await trio.sleep(5)
        assert ("ax", True) == (cluster.holders(), cluster.parts["c"].restore.is_running)
        cluster.start_ipfs("c")
        await trio.sleep(5)

        assert ("ac", False) == (cluster.holders(), cluster.parts["c"].restore.is_running)


@pytest.mark.parametrize(
    ("finding", "has_moved"), [(Finding.WHOLE, True), (Finding.NOT_CHECKED, False)]
)
async def test_unhealable_copy_is_replaced_only_when_another_copy_has_verified(
    autojump_clock, finding: Finding, has_moved: bool
) -> None:
    async def verify_slowly(_self, _peer, began: dict[bytes, float]) -> dict[bytes, Verification]:
        now = trio.current_time()
        return {
            c: Verification(finding if now > at + 10 else Finding.PENDING)
            for c, at in began.items()
        }

    with patch.object(MemberTrackers, "verify", verify_slowly):
        async with repairing() as cluster:
            await cluster.pin("ab", 2)
            cluster.trackers["b"].fail(UNHEALABLE)
            await trio.sleep(AFTER_S + LATE_S)

            assert has_moved == ("c" in cluster.holders())
