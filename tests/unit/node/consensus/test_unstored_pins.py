"""``log_pin`` commits a pin that nobody will store, and warns."""

import time
from datetime import timedelta

import pytest
import trio

from keys.identity import Identity
from node.consensus.unstored_pins import WARN_EVERY_S, problem_of
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin, PinMode, PinType
from tests.support.node.world import PEERS, a_world, pin, three_peers

CID = raw_sha256_cid(b"content")
MEMBERS = ["not a peer ID", *map(str, PEERS)]
STRANGER = Identity(bytes([9]) * 32).peer_id.multihash
EVERYWHERE = Pin.of(CID)
TWICE = Pin.of(CID, replication_factor_min=2, replication_factor_max=2)


@pytest.mark.parametrize(
    ("unstored", "problem"),
    [
        (Pin(cid=CID), "no member will store it: its replication factors are (0, 0)"),
        (Pin.of(CID, replication_factor_min=0, replication_factor_max=0), "no member will"),
        (TWICE, "it has no allocations"),
        (TWICE.replace(user_allocations=(PEERS[0].multihash,)), "it has no allocations"),
        (TWICE.replace(allocations=(STRANGER,)), "none of its allocations is a member"),
        (Pin.of(CID, replication_factor_max=2), "no Go member will store it"),
        (EVERYWHERE.replace(type=0), "Go members cannot unpin it: its type is 0"),
        (EVERYWHERE.replace(type=0, max_depth=0), "members store only its root block"),
    ],
)
def test_problem_of_a_pin_that_is_not_stored_is_named(unstored: Pin, problem: str) -> None:
    assert problem in problem_of(unstored, MEMBERS)


@pytest.mark.parametrize(
    "stored",
    [
        EVERYWHERE,
        Pin.of(CID, mode=PinMode.DIRECT),
        TWICE.replace(allocations=(STRANGER, PEERS[2].multihash)),
        TWICE.replace(type=PinType.SHARD, allocations=(PEERS[0].multihash,)),
        EVERYWHERE.replace(type=PinType.CLUSTER_DAG),
        Pin(cid=CID, type=PinType.META),
    ],
)
def test_pin_that_members_store_has_no_problem(stored: Pin) -> None:
    assert "" == problem_of(stored, MEMBERS)


@pytest.mark.slow
async def test_unstored_pins_are_committed_with_one_warning_a_minute(
    autojump_clock, caplog: pytest.LogCaptureFixture
) -> None:
    async with three_peers() as three:
        follower = three.followers[0]
        await follower.log_pin(EVERYWHERE)
        for name in "abc":
            await follower.log_pin(pin(name))
        await trio.sleep(WARN_EVERY_S)
        await follower.log_pin(pin("d"))

        assert 5 == len(follower.state())
    warned = [r.getMessage() for r in caplog.records if r.name.endswith("unstored_pins")]
    assert [pin("a").cid_text, pin("d").cid_text] == [text.split()[0] for text in warned]


async def test_pin_that_has_expired_is_committed_with_a_warning(
    autojump_clock, caplog: pytest.LogCaptureFixture
) -> None:
    past, soon = 10**18, timedelta(days=1)
    first, second, third = (EVERYWHERE.replace(cid=pin(name).cid) for name in "abc")
    async with a_world() as world, world.peer(PEERS[0], []) as member:
        for expiry in (None, 0, soon):
            await member.log_pin(EVERYWHERE.replace(expire_at=expiry))
        await member.log_pin(first.replace(expire_at=past))
        await member.log_pin(second.replace(expire_at=past))
        await trio.sleep(WARN_EVERY_S)
        expired = member.state().get(second)
        await member.log_if_unchanged([(expired, expired.replace(name="only renamed"))])
        await member.log_if_unchanged([(None, third.replace(expire_at=past))])

        assert 4 == len(member.state())
    warned = [r.getMessage() for r in caplog.records if r.name.endswith("unstored_pins")]
    assert [first.cid_text, third.cid_text] == [text.split()[0] for text in warned]
    assert all("2001-09-09" in text for text in warned)


@pytest.mark.parametrize("per_s", [1, 10**3, 10**6])
async def test_expiry_in_a_wrong_unit_is_refused_and_the_pin_stays(autojump_clock, per_s) -> None:
    mistake = EVERYWHERE.replace(expire_at=(int(time.time()) + 86400) * per_s)
    async with a_world() as world, world.peer(PEERS[0], []) as member:
        await member.log_pin(EVERYWHERE)
        with pytest.raises(ValueError, match="nanoseconds"):
            await member.log_pin(mistake)
        with pytest.raises(ValueError, match="nanoseconds"):
            await member.log_if_unchanged(
                [(None, TWICE.replace(cid=pin("a").cid)), (EVERYWHERE, mistake)]
            )

        assert [EVERYWHERE] == list(member.state())


async def test_forwarded_pin_of_1970_is_applied_and_can_be_changed(autojump_clock) -> None:
    """A Go peer may forward it, and all members must have the same pinset."""
    old = EVERYWHERE.replace(expire_at=10**9)
    async with a_world() as world, world.peer(PEERS[0], []) as member:
        await member.ready(timeout_s=30)
        await member.log_pin(old, forwarded_by=PEERS[1])

        assert [True] == await member.log_if_unchanged([(old, old.replace(name="new"))])
