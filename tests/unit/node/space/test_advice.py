"""The steps that a member with a managed Kubo names when it lacks room."""

from types import SimpleNamespace

import pytest

from node.account.garbage import GarbageHint
from tests.support.kubo.stocked import stocked_kubo
from tests.support.node.accounts import account_of
from tests.support.node.fakes import space_of

MB = 1_000_000
STEPS = ("raise StorageMax", "free disk space", "ipfs gc")


@pytest.fixture
async def member():
    """Yield a function that measures a member with a limit of 100 MB. Its arguments are in MB."""
    async with stocked_kubo() as (kubo, ipfs):

        async def measure(used, pinned, above_floor, waiting):
            totals = SimpleNamespace(pinned_bytes=pinned * MB, unsized_pins=0, largest_bytes=0)
            ipfs.copy_totals = totals
            kubo.overhead_bytes, kubo.limit_bytes = int(used * MB), 100 * MB
            account_of(ipfs).is_enforced = True
            account_of(ipfs).note_disk((64 + above_floor) * MB, 64 * MB)
            account_of(ipfs).waiting.add(b"cid", waiting * MB)
            await (space := space_of(ipfs))._measure()
            return ipfs, space

        yield measure


@pytest.mark.parametrize(
    ("sizes", "is_full", "step"),
    [
        pytest.param((100, 99, 50, 0), True, "raise StorageMax", id="limit"),
        pytest.param((100, 20, 50, 0), True, "ipfs gc", id="garbage"),
        pytest.param((50, 49, 0, 0), True, "free disk space", id="floor"),
        pytest.param(
            (100, 99, 0, 0), True, "raise StorageMax, free disk space", id="floor and limit"
        ),
        pytest.param((0.1, 0, 0, 0), True, "free disk space", id="empty"),
        pytest.param((50, 30, -30, 0), True, "free disk space", id="too little garbage"),
        pytest.param((80, 79, 50, 30), False, "raise StorageMax", id="pin above the limit"),
        pytest.param((10, 10, 20, 30), False, "free disk space", id="pin above the disk"),
        pytest.param((80, 60, 50, 30), False, "ipfs gc", id="pin behind garbage"),
        pytest.param((10, 10, 50, 30), False, "", id="pin that fits"),
    ],
)
async def test_managed_member_names_only_the_step_that_makes_room(member, sizes, is_full, step):
    _, space = await member(*sizes)
    text = space.why_full() + space.why_waiting()

    assert is_full == bool(space.why_full())
    assert step == ", ".join(each for each in STEPS if each in text)
    assert len(text) <= 160


async def test_collection_is_not_advised_again_until_there_may_be_new_garbage(member):
    ipfs, space = await member(100, 20, 50, 0)
    account_of(ipfs).garbage.note_collected(100 * MB)
    assert "ipfs gc" not in space.why_full()

    account_of(ipfs).garbage.hints |= GarbageHint.UNPIN
    assert "ipfs gc" in space.why_full()


@pytest.mark.parametrize(("above_floor", "most"), [(-80, 50), (0, 50), (20, 70), (80, 100)])
async def test_member_below_its_floor_is_not_more_than_full(member, above_floor, most):
    _, space = await member(50, 49, above_floor, 0)

    assert most * MB == (await space.repo_stat()).max_bytes
