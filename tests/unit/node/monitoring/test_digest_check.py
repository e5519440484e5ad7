"""Members compare the digests of their pinsets: when they do, what they find, and whom they name."""

from contextlib import AsyncExitStack, asynccontextmanager
from itertools import count

import pytest
import trio
from msgspec.structs import replace

from node.consensus.digests import PinsetDigests, own_digests
from node.monitoring import digest_check
from node.monitoring.digest_check import RETRY_S, pinset_views
from node.pinset.digest import is_shared
from node.rpc.peer_report import PinsetReport
from pinstate.log_op import LogOp
from tests.support.node.world import PEERS, a_world, pin
from tests.unit.node.monitoring.digest_rig import NAMES, serve_digests
from tests.unit.node.monitoring.named_events import named_events

A, B, C = PEERS


@pytest.fixture(autouse=True)
def short_interval(monkeypatch) -> None:
    """Each simulated second of three peers costs real time."""
    monkeypatch.setattr(digest_check, "INTERVAL_S", 10)
    monkeypatch.setattr(digest_check, "EXPIRY_S", 30)


@asynccontextmanager
async def comparing(folder, *, in_memory=()):
    """Yield the world, the check of each peer, and the events of A."""
    events = {peer: named_events(NAMES) for peer in PEERS}
    async with a_world() as world, AsyncExitStack() as stack:
        checks = {}
        for peer in PEERS:
            database = None if peer in in_memory else folder / NAMES[peer]
            await stack.enter_async_context(world.peer(peer, database=database))
            checks[peer] = await stack.enter_async_context(serve_digests(world, peer, events[peer]))
        await world.peers[A].ready(timeout_s=30)
        yield world, checks, events[A]


def results(check) -> dict[str, bool]:
    reports = check.reports()
    return {NAMES[peer]: reports[str(peer)].is_equal for peer in PEERS if str(peer) in reports}


def apply_behind_the_log(consensus, op: LogOp) -> None:
    consensus.database.state = consensus.database.state.apply([op])


@pytest.mark.slow
async def test_idle_members_compare_without_a_log_entry(tmp_path, autojump_clock) -> None:
    async with comparing(tmp_path) as (world, checks, events):
        last_index = world.leader.status().core.last_index
        await trio.sleep(35)

        assert results(checks[A]) == {"node-2": True, "node-3": True}
        assert max(each.age_s for each in checks[A].reports().values()) < 16
        assert (world.leader.status().core.last_index, events.latest()) == (last_index, ())


@pytest.mark.slow
@pytest.mark.parametrize("differs", [False, True])
async def test_busy_members_compare_although_their_batches_never_end_together(
    tmp_path, autojump_clock, monkeypatch, differs
) -> None:
    def with_own_batches(consensus) -> PinsetDigests:
        """Keep only a third of the ends of batches, and another third on each peer."""
        own, number = own_digests(consensus), PEERS.index(consensus.peer_id)
        kept = {i: d for i, d in own.by_index.items() if is_shared(i) or i % 3 == number}
        return replace(own, by_index=kept)

    for module in ("node.consensus.digests", "node.monitoring.digest_check"):
        monkeypatch.setattr(f"{module}.own_digests", with_own_batches)
    async with comparing(tmp_path) as (world, checks, _), trio.open_nursery() as nursery:

        async def write() -> None:
            for n in count():
                await world.leader.raft.apply_many(
                    [LogOp.pin(pin(f"{n % 3} {m}")).encode() for m in range(14)], timeout_s=5
                )
                await trio.sleep(0.2)

        if differs:
            apply_behind_the_log(world.peers[C], LogOp.pin(pin("only here")))
        nursery.start_soon(write)
        await trio.sleep(2 * RETRY_S + 1)
        nursery.cancel_scope.cancel()

        assert results(checks[A]) == {"node-2": True, "node-3": not differs}


@pytest.mark.slow
async def test_difference_stays_while_the_member_is_away_and_ends_with_the_cure(
    tmp_path, autojump_clock
) -> None:
    async with comparing(tmp_path) as (world, checks, events):
        await world.peers[A].log_pin(pin("lost"))
        await trio.sleep(RETRY_S + 1)
        apply_behind_the_log(world.peers[C], LogOp.unpin(pin("lost")))
        await world.peers[A].log_pin(pin("later"))
        await trio.sleep(20)
        assert results(checks[A]) == {"node-2": True, "node-3": False}
        assert results(checks[C]) == {"node-1": False, "node-2": False}

        world.cut_off(B)
        world.cut_off(C)
        await trio.sleep(35)
        assert results(checks[A]) == {"node-3": False}

        world.network.heal()
        world.swarm.down.clear()
        await trio.sleep(5)
        await world.peers[A].log_pin(pin("lost"))
        await trio.sleep(2 * RETRY_S)
        assert results(checks[A]) == {"node-2": True, "node-3": True}
        alarm, cured = events.latest()
        assert (alarm.level, cured.level) == ("error", "info")
        assert "this peer and node-3 differ at log index" in alarm.text


@pytest.mark.slow
async def test_member_without_digests_is_not_compared(tmp_path, autojump_clock) -> None:
    async with comparing(tmp_path, in_memory=[C]) as (world, checks, events):
        await world.peers[A].log_pin(pin("a"))
        await trio.sleep(2 * RETRY_S)

        assert (results(checks[A]), results(checks[C])) == ({"node-2": True}, {})
        assert events.latest() == ()


@pytest.mark.parametrize(
    ("leader", "term", "index", "is_alarm"),
    [("x", 2, 9, True), ("y", 2, 9, False), ("x", 3, 9, False), ("x", 2, 8, False), ("x", 2, 10, False)],
    ids=["same position", "other leader", "other term", "before the last one", "no common index"],
)  # fmt: skip
async def test_only_digests_of_one_position_raise_an_alarm(leader, term, index, is_alarm) -> None:
    events = named_events(NAMES)
    check = digest_check.DigestCheck(None, None, events)
    own = PinsetDigests(leader="x", term=2, by_index={8: bytes(16), 9: bytes(16)})
    check._compare(B, own, own)

    check._compare(B, own, PinsetDigests(leader=leader, term=term, by_index={index: b"1" * 16}))

    assert bool(events.latest()) == is_alarm


@pytest.mark.parametrize(
    ("comparisons", "named"),
    [
        ("a=b a=c b=c", ""),
        ("a=b a!c b!c", "c"),
        ("a!c", "ac"),
        ("a!b a!c b!c", "abc"),
        ("a!d a!e b!d b!e c!d c!e a=b d=e", "de"),
        ("a!c a!d b!c b!d a=b c=d", "abcd"),
        ("a!b c!d", "abcd"),
        ("c!a a=c", ""),
        ("c=a a!c b!c", "c"),
    ],
)
def test_members_outside_the_majority_are_named(comparisons, named) -> None:
    """A later comparison in the text is a newer one."""
    reports = {}
    for age_s, (asker, sign, other) in enumerate(reversed(comparisons.split())):
        reports.setdefault(asker, {})[other] = PinsetReport(is_equal=sign == "=", age_s=age_s)

    views = pinset_views(reports)

    assert "".join(sorted(m for m in views if views[m]["verdict"] == "differs")) == named
