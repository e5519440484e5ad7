"""With a large pinset, a comparison asks the IPFS daemon about its pins, and finds what a list would."""

import pytest
import trio

from node.tracker import limits
from node.tracker.interface import TrackerStatus
from node.tracker.pinning import daemon_questions
from node.tracker.verification import DAMAGED
from pinstate.cid import cid_text
from pinstate.pin import PinMode
from tests.support.kubo.model import KuboPin
from tests.support.node.healing_rig import BLOCKS, LEAVES, PIN, ROOT, ManagedKubo, managed_holder
from tests.support.node.tracker_rig import cid, on_other_peer, pin, running
from tests.support.waiting import eventually

LOST = TrackerStatus.UNEXPECTEDLY_UNPINNED
PINS = [*map(pin, range(8)), pin("direct", max_depth=0), on_other_peer(pin("remote"))]


@pytest.fixture(autouse=True)
def _small_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_LISTED_PINS", 0)
    monkeypatch.setattr(limits, "MAX_SINGLY_ASKED_SHARE", 0.5)
    monkeypatch.setattr(daemon_questions, "_FEW_PINS", 2)


def lists(kubo) -> int:
    """Return how often Kubo has listed its recursive pins for a comparison."""
    return sum(r.flag("stream") and r.query["type"] == "recursive" for r in kubo.requests("pin/ls"))


async def settled(peer) -> None:
    """Wait for the first comparison in a history, which needs a list, and forget its commands."""
    await peer.until_idle()
    peer.ipfs.commands.clear()


async def test_comparison_that_finds_nothing_lists_only_above_the_limit(
    tmp_path, autojump_clock, monkeypatch
) -> None:
    async with running(tmp_path, *PINS) as peer:
        await settled(peer)

        assert [] == [info async for info in peer.tracker.retry_failed()]
        assert (0, 2) == (lists(peer.ipfs), len(peer.ipfs.requests("pin/ls")))

        monkeypatch.setattr(limits, "MAX_LISTED_PINS", len(PINS))
        assert {} == await peer.unusual(is_fresh=True)
        assert 1 == lists(peer.ipfs)


@pytest.mark.parametrize(
    ("names", "expected_lists"), [([5], 0), (["direct"], 0), ([*range(8)], 1)], ids=str
)
async def test_vanished_pins_are_made_again(
    tmp_path, autojump_clock, names, expected_lists
) -> None:
    async with running(tmp_path, *PINS) as peer:
        await settled(peer)
        for name in names:
            del peer.ipfs.pins[cid(name)]

        retried = {info.cid async for info in peer.tracker.retry_failed()}

        assert (set(map(cid, names)), expected_lists) == (retried, lists(peer.ipfs))
        await peer.until_pinned(*names)


async def test_recursive_pin_that_became_direct_is_lost(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, *PINS) as peer:
        await settled(peer)
        peer.ipfs.pins[cid(3)] = KuboPin("direct")

        assert {cid(3): LOST} == await peer.unusual(is_fresh=True)


async def test_recursive_pin_that_is_also_direct_is_held(tmp_path, autojump_clock) -> None:
    async def direct_pins(_request):
        for name in (3, "direct"):
            yield {"Cid": cid_text(cid(name)), "Type": "direct"}

    async with running(tmp_path, *PINS) as peer:
        await settled(peer)
        peer.ipfs.script("pin/ls", direct_pins, only=lambda request: request.flag("stream"))

        assert ({}, 0) == (await peer.unusual(is_fresh=True), lists(peer.ipfs))


async def test_question_without_an_answer_is_not_repeated(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, *PINS) as peer:
        await settled(peer)
        peer.ipfs.script("pin/ls", delay_s=10**6, only=lambda request: bool(request.cids))

        assert {} == await peer.unusual(is_fresh=True)

        assert 1 == sum(bool(request.cids) for request in peer.ipfs.requests("pin/ls"))


async def test_start_repairs_without_a_list(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, *PINS) as before:
        await before.until_idle()
    del before.ipfs.pins[cid(1)]
    before.ipfs.pins[cid("borrowed")] = KuboPin("recursive", "the operator's")

    async with running(tmp_path, *PINS[1:], pin("borrowed"), pin("new"), ipfs=before.ipfs) as peer:
        await peer.until_idle()

        assert set(map(cid, [*range(1, 8), "direct", "borrowed", "new"])) == peer.ipfs.pins.keys()
        assert cid("borrowed") in peer.tracker.tables.not_owned
        assert len(peer.ipfs.pins) == peer.tracker._ipfs.activity.pins.total()
        assert 0 == lists(peer.ipfs)


async def test_lost_record_is_restored_from_a_list(tmp_path, autojump_clock) -> None:
    async with running(tmp_path / "a", *PINS) as before:
        await before.until_idle()

    async with running(tmp_path / "b", *PINS[1:], ipfs=before.ipfs) as peer:
        await peer.until_idle()

        assert (1, 1) == (lists(peer.ipfs), peer.tracker.owned_pins.leftover_count)


@pytest.mark.parametrize(("removed", "expected_lists"), [(1, 0), (4, 1)])
async def test_removed_pins_in_a_restored_repository_are_found(
    tmp_path, autojump_clock, removed: int, expected_lists: int
) -> None:
    async with running(tmp_path, *PINS) as before:
        await before.until_idle()
        pins = dict(before.ipfs.pins)
        before.consensus.unpin(*PINS[:removed])
        await before.until_idle()
    before.ipfs.pins = pins

    async with running(tmp_path, *PINS[removed:], ipfs=before.ipfs) as peer:
        await peer.until_idle()

        leftovers = {each async for page in peer.tracker.owned_pins.leftovers() for each in page}
        assert {(cid(n), PinMode.RECURSIVE) for n in range(removed)} == leftovers
        assert expected_lists == lists(peer.ipfs)
        assert bool(expected_lists) != any(len(r.cids) > 1 for r in peer.ipfs.requests("pin/ls"))


async def test_periodic_comparison_does_not_ask_about_removed_pins(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, *PINS) as peer:
        await peer.until_idle()
        peer.consensus.unpin(*PINS[:4])
        await settled(peer)

        assert {} == await peer.unusual(is_fresh=True)
        assert 2 == len(peer.ipfs.requests("pin/ls"))


async def test_failed_pin_is_asked_about_alone(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, *PINS) as peer:
        peer.ipfs.unpinnable = {cid(4)}
        await peer.until_failed(4)
        await trio.sleep(5)
        peer.ipfs.commands.clear()

        assert {cid(4): TrackerStatus.PIN_ERROR} == await peer.unusual(is_fresh=True)
        assert [7] == [len(r.cids) for r in peer.ipfs.requests("pin/ls") if r.cids[1:]]


async def test_record_that_is_far_larger_than_the_pinset_needs_a_list(
    tmp_path, autojump_clock, monkeypatch
) -> None:
    monkeypatch.setattr(daemon_questions, "_MAX_RANGE_PINS", 3)
    async with running(tmp_path, *PINS) as peer:
        await settled(peer)

        assert ({}, 1) == (await peer.unusual(is_fresh=True), lists(peer.ipfs))


async def test_denied_cid_leads_to_a_list(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, *PINS) as peer:
        await settled(peer)
        peer.ipfs.script(
            "pin/ls", error="blocked and cannot be provided", only=lambda r: cid(2) in r.cids
        )

        assert ({}, "") == (await peer.unusual(is_fresh=True), peer.tracker.outage)


async def test_unrecorded_pin_is_verified_before_it_counts(
    tmp_path, autojump_clock, monkeypatch
) -> None:
    monkeypatch.setattr(limits, "MAX_SINGLY_ASKED_SHARE", 10)
    kubo = ManagedKubo(0, BLOCKS)
    async with managed_holder(tmp_path, kubo, pins=(PIN,)) as own:
        await eventually(lambda: ROOT in kubo.pins, within_s=60, every_s=0.1)
        await trio.sleep(10)
        await own.tracker.tables.record.remove(ROOT)
        del kubo.blocks[LEAVES[0]]
        kubo.commands.clear()

        assert [] == [info async for info in own.tracker.status_all(TrackerStatus.PINNED)]

        assert 0 == lists(kubo)
        await eventually(
            lambda: own.tracker.status(ROOT), lambda i: i.error.startswith(DAMAGED), within_s=60
        )


async def test_start_compares_once_if_a_status_is_asked_first(tmp_path, autojump_clock) -> None:
    ended = []

    async def ask(peer) -> None:
        ended.append(await peer.statuses(TrackerStatus.PINNED))

    async with running(tmp_path, pin("a")) as peer:
        peer.consensus.is_ready = is_ready = trio.Event()
        peer.ipfs.pins[cid("a")] = KuboPin("recursive")
        peer.ipfs.script("pin/ls", delay_s=10, only=lambda request: request.flag("stream"))
        peer.nursery.start_soon(ask, peer)
        await trio.sleep(1)
        is_ready.set()
        await trio.sleep(22)  # A comparison waits for two lists of 10 s.

        assert not peer.tracker._comparisons.is_due
        assert [{cid("a"): TrackerStatus.PINNED}] == ended


async def test_repair_lets_a_comparison_end_if_a_result_is_known(tmp_path, autojump_clock) -> None:
    async def repair_soon(peer) -> None:
        await trio.sleep(1)
        await peer.tracker._comparisons.repair()

    async with running(tmp_path, *PINS) as peer:
        await settled(peer)
        del peer.ipfs.pins[cid(1)]
        peer.ipfs.script("pin/ls", delay_s=10, only=lambda request: request.flag("stream"))
        peer.nursery.start_soon(repair_soon, peer)

        assert {cid(1): LOST} == await peer.unusual(is_fresh=True)
