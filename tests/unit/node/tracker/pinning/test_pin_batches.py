"""Content that is on the IPFS daemon already is pinned in batches, under the rules of single pins."""

import pytest
import trio

from node.errors import IPFSUnavailable
from node.ipfs import daemon
from node.tracker.interface import TrackerStatus
from tests.support.kubo.model import KuboPin, Request
from tests.support.node.tracker_rig import cid, pin, running

PINS = [pin(n) for n in range(10)]


def _added(peer) -> list[list[str]]:
    return [request.arguments for request in peer.ipfs.requests("pin/add")]


@pytest.mark.slow
async def test_pins_share_calls_and_are_removed_like_others(tmp_path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        await peer.until_idle()
        peer.ipfs.commands.clear()

        peer.consensus.pin(*PINS)
        await trio.sleep(1)

        assert [[p.cid_text for p in PINS]] == _added(peer)
        assert 2 == peer.ipfs.commands.count("pin/ls")
        peer.consensus.unpin(*PINS)
        await peer.until(lambda: not peer.ipfs.pinned)


@pytest.mark.slow
async def test_pins_that_arrive_one_by_one_are_gathered(tmp_path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        await peer.until_idle()

        await peer.status("not pinned")  # Members read each other's clocks in this way.
        for each in PINS:
            peer.consensus.pin(each)
            await trio.sleep(0.003)
        await peer.until_idle()

        assert [1, 9] == [len(cids) for cids in _added(peer)]


@pytest.mark.slow
@pytest.mark.parametrize("listed_per_question", [0, 100], ids=["questions", "whole list"])
async def test_batch_spares_what_the_operator_pinned_after_the_last_list(
    tmp_path, autojump_clock, monkeypatch, listed_per_question
) -> None:
    monkeypatch.setattr(daemon, "_LISTED_PER_QUESTION", listed_per_question)
    async with running(tmp_path, pin("a"), pin("b", max_depth=0)) as peer:
        await peer.until_idle()
        peer.ipfs.pins |= {cid(3): KuboPin("recursive"), cid(6): KuboPin("direct", "mine")}

        peer.consensus.pin(*PINS)
        await trio.sleep(1)
        assert 12 == len(await peer.statuses(TrackerStatus.PINNED))
        peer.consensus.unpin(*peer.consensus.pins.list())
        await trio.sleep(5)

        assert {cid(3): "", cid(6): "mine"} == peer.ipfs.names
        assert 8 == max(map(len, _added(peer)))


@pytest.mark.slow
@pytest.mark.parametrize("is_one_lost", [False, True])
async def test_one_question_confirms_stored_pins_that_were_written_again(
    tmp_path, autojump_clock, monkeypatch, is_one_lost
) -> None:
    """A move writes each pin twice, and its staying holders check it each time."""
    monkeypatch.setattr(daemon, "_LISTED_PER_QUESTION", 0)
    async with running(tmp_path, *PINS) as peer:
        await peer.until_idle()
        if is_one_lost:
            del peer.ipfs.pins[cid(3)]
        peer.ipfs.commands.clear()

        peer.consensus.pin(*(each.replace(name="new") for each in PINS))
        await trio.sleep(1)

        assert [[PINS[3].cid_text]] * is_one_lost == _added(peer)
        assert is_one_lost or 1 == peer.ipfs.commands.count("pin/ls")


@pytest.mark.slow
@pytest.mark.parametrize(("has_root", "within_s"), [(False, 0.5), (True, 3)])
async def test_missing_content_in_a_batch_stops_no_other_pin(
    tmp_path, autojump_clock, has_root, within_s
) -> None:
    pins = [pin(n) for n in range(150)]
    async with running(tmp_path) as peer:
        await peer.until_idle()
        lacking = {cid(5), cid(70), cid(140)}
        (peer.ipfs.incomplete if has_root else peer.ipfs.missing).update(lacking)

        peer.consensus.pin(*pins)
        await trio.sleep(within_s)

        assert 147 == len(peer.ipfs.pinned)
        assert lacking == (await peer.unusual()).keys()
        assert 1 == sum(pin(0).cid_text in cids for cids in _added(peer))


@pytest.mark.slow
async def test_only_the_cids_in_the_answer_count_as_pinned(tmp_path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        await peer.until_idle()

        def pin_four(request):
            query = request.query | {"arg": request.arguments[:4]}
            return peer.ipfs.answer("pin/add", Request(query, b""))

        peer.ipfs.script("pin/add", pin_four)

        peer.consensus.pin(*PINS)
        await trio.sleep(1)

        assert {p.cid for p in PINS} == peer.ipfs.pinned.keys()


@pytest.mark.slow
async def test_pin_that_is_removed_during_its_batch_does_not_stay(tmp_path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        await peer.until_idle()
        peer.ipfs.incomplete = {cid(0)}
        peer.consensus.pin(*PINS)
        await trio.sleep(0.2)

        peer.consensus.unpin(PINS[5])
        peer.ipfs.incomplete = set()
        await trio.sleep(5)

        assert 1 == len(_added(peer))
        assert {p.cid for p in PINS} - {cid(5)} == peer.ipfs.pinned.keys()


@pytest.mark.slow
async def test_daemon_without_names_gets_no_batches(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, *PINS) as peer:
        peer.ipfs.version = "0.30.0"
        await peer.until_idle()

        assert [1] * 10 == [len(cids) for cids in _added(peer)]


@pytest.mark.slow
async def test_no_pin_waits_for_others_while_somebody_polls_a_status(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path) as peer:
        await peer.until_idle()

        for each in PINS:
            peer.consensus.pin(each)
            await peer.tracker.status(each.cid)
            await trio.sleep(0.003)
            assert TrackerStatus.PINNED is (await peer.tracker.status(each.cid)).status


@pytest.mark.slow
async def test_batches_get_smaller_on_a_slow_daemon(tmp_path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        await peer.until_idle()

        async def slowly(request):
            await trio.sleep(0.025 * len(request.cids))
            async for answer in peer.ipfs.answer("pin/add", request):
                yield answer

        peer.ipfs.script("pin/add", slowly)
        peer.consensus.pin(*map(pin, range(112)))
        await trio.sleep(5)

        assert [64, 32, 16] == [len(cids) for cids in _added(peer)]


@pytest.mark.slow
async def test_proxy_that_answers_one_request_of_many_is_no_outage(
    tmp_path, autojump_clock, monkeypatch
) -> None:
    async def close_early(*_, **__) -> None:
        raise IPFSUnavailable("it closed the connection")

    monkeypatch.setattr(daemon, "_LISTED_PER_QUESTION", 0)
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        monkeypatch.setattr(peer.tracker._ipfs._http, "post_each", close_early)

        peer.consensus.pin(*PINS)
        await trio.sleep(0.5)

        assert 11 == len(peer.ipfs.pinned)
        assert not peer.tracker.outage
