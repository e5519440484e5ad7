"""Tests of healing, with trackers on models of Kubo that cannot reach each other."""

from unittest.mock import AsyncMock, patch

import pytest
import trio

from keys.peer_id import PeerID
from node.rpc.blocks import READ_BLOCKS, BlocksReply
from node.tracker.interface import TrackerStatus
from node.tracker.verification import DAMAGED, NO_SOURCE, UNHEALABLE, Finding
from pinstate.pin import Pin
from tests.support.kubo.blocks import split
from tests.support.kubo.blockstore import DAMAGES
from tests.support.kubo.model import KuboPin
from tests.support.node.healing_rig import (
    BLOCKS,
    LEAVES,
    PIN,
    ROOT,
    Kubo,
    daemon_of,
    holder,
)
from tests.support.node.tracker_rig import pin


@pytest.mark.slow
@pytest.mark.parametrize("kind", DAMAGES)
@pytest.mark.parametrize("block", [ROOT, LEAVES[3]], ids=["root", "leaf"])
async def test_damaged_block_is_healed_under_the_pin_of_the_operator(
    tmp_path, autojump_clock, kind, block
) -> None:
    kubo = Kubo(0)
    kubo.pins[ROOT] = own = KuboPin("recursive", "mine")
    async with holder(tmp_path, daemon_of(kubo), daemon_of(Kubo(1))) as peer:
        kubo.damage(block, kind)
        assert Finding.HEALED == (await peer.verify()).finding
        assert TrackerStatus.PINNED == (await peer.tracker.status(ROOT)).status
    assert (BLOCKS, {ROOT: own}) == (kubo.blocks, kubo.pins)


@pytest.mark.slow
async def test_copy_without_any_block_is_healed_with_two_verifications(
    tmp_path, autojump_clock
) -> None:
    kubo = Kubo(0)
    daemon = daemon_of(kubo)
    daemon.find_fault = AsyncMock(wraps=daemon.find_fault)
    async with holder(tmp_path, daemon, daemon_of(Kubo(1))) as peer:
        kubo.blocks.clear()
        assert TrackerStatus.PINNED == (await peer.tracker.recover(ROOT)).status
    assert (BLOCKS, 2) == (kubo.blocks, daemon.find_fault.call_count)


@pytest.mark.slow
async def test_blocks_come_from_copies_with_other_damage_and_never_from_a_liar(
    tmp_path, autojump_clock
) -> None:
    async def lie(_caller: PeerID, argument: bytes) -> bytes:
        return READ_BLOCKS.reply.encode(
            BlocksReply([b"lie"] * len(READ_BLOCKS.argument.decode(argument).cids))
        )

    kubo, first, second = Kubo(0), Kubo(1), Kubo(2)
    async with holder(tmp_path, daemon_of(kubo), lie, daemon_of(first), daemon_of(second)) as peer:
        for each, damaged in (
            (kubo, LEAVES[:4]),
            (first, [ROOT, *LEAVES[:2]]),
            (second, LEAVES[2:]),
        ):
            for block, kind in zip(damaged, ["missing", "altered"] * 4, strict=False):
                each.damage(block, kind)
        assert Finding.HEALED == (await peer.verify()).finding
    assert (BLOCKS, 1) == (kubo.blocks, sum(r.flag("drop") for r in kubo.requests("repo/verify")))


@pytest.mark.slow
async def test_one_run_heals_altered_blocks_of_pins_that_were_not_verified(
    tmp_path, autojump_clock
) -> None:
    other_root, other_blocks = split(bytes(range(100, 150)))
    kubo, source = (Kubo(number, BLOCKS | other_blocks) for number in range(2))
    pins = PIN, PIN.replace(cid=other_root)
    async with holder(tmp_path, daemon_of(kubo), daemon_of(source), pins=pins) as peer:
        kubo.damage(LEAVES[0], "empty")
        kubo.damage(other_root, "empty")
        assert Finding.HEALED == (await peer.verify()).finding
    assert set(source.blocks.values()) == set(kubo.blocks.values())


@pytest.mark.parametrize("kind", ["missing", "altered"])
@pytest.mark.slow
async def test_block_that_no_member_has_is_named_and_healed_when_it_appears(
    tmp_path, autojump_clock, kind
) -> None:
    kubo, source = Kubo(0), Kubo(1)
    async with holder(tmp_path, daemon_of(kubo), daemon_of(source)) as peer:
        for each in (kubo, source):
            each.damage(LEAVES[0], kind)
        kubo.damage(LEAVES[5], "missing")
        assert (await peer.verify()).reason.startswith(NO_SOURCE)
        assert [ROOT] == peer.tracker.damage.without_source(5)
        assert kubo.has_intact(LEAVES[5])
        assert "repo/verify" not in kubo.commands
        source.blocks |= BLOCKS
        await peer.until(TrackerStatus.PINNED)
        assert [] == peer.tracker.damage.without_source(5)


@pytest.mark.slow
async def test_silent_holder_may_have_the_block(tmp_path, autojump_clock) -> None:
    kubo = Kubo(0)
    pins = [PIN.replace(replication_factor_min=-1, replication_factor_max=-1)]
    async with holder(tmp_path, daemon_of(kubo), daemon_of(Kubo(1)), pins=pins) as peer:
        kubo.damage(ROOT, "missing")
        peer.members.are_down = True
        assert (await peer.verify()).reason.startswith(f"{DAMAGED}: ")


@pytest.mark.slow
async def test_go_holder_provides_missing_blocks_but_no_altered_ones(
    tmp_path, autojump_clock
) -> None:
    kubo = Kubo(0)
    kubo.peers = [Kubo(1)]
    pins = [PIN.replace(replication_factor_min=-1, replication_factor_max=-1)]
    async with holder(tmp_path, daemon_of(kubo), None, pins=pins) as peer:
        kubo.blocks.clear()
        assert Finding.HEALED == (await peer.verify()).finding
        kubo.damage(LEAVES[0], "empty")
        assert (await peer.verify()).reason.startswith(UNHEALABLE)
    assert "repo/verify" not in kubo.commands


@pytest.mark.slow
@pytest.mark.parametrize("obstacle", ["old Kubo", "read error", "full disk"])
async def test_copy_that_cannot_be_healed_in_place_says_so_and_loses_nothing(
    tmp_path, autojump_clock, obstacle
) -> None:
    other_root, other_blocks = split(bytes(range(100, 150)))
    kubo = Kubo(0, BLOCKS | other_blocks)
    async with holder(tmp_path, daemon_of(kubo), daemon_of(Kubo(1))) as peer:
        kubo.damage(LEAVES[0], "missing" if obstacle == "full disk" else "altered")
        kubo.has_drop = obstacle != "old Kubo"
        kubo.unreadable = {other_root} if obstacle == "read error" else set()
        kubo.max_bytes = 0 if obstacle == "full disk" else kubo.max_bytes
        before = dict(kubo.blocks)
        assert (await peer.verify()).reason.startswith(UNHEALABLE)
        assert before == kubo.blocks
        kubo.has_drop, kubo.unreadable, kubo.max_bytes = True, set(), 10_000
        await peer.until(TrackerStatus.PINNED)


@pytest.mark.slow
async def test_pin_asks_for_another_holder_while_a_large_repository_is_read(
    tmp_path, autojump_clock
) -> None:
    kubo = Kubo(0, BLOCKS | {cid: b for n in range(40) for cid, b in _file(n).items()})
    async with holder(tmp_path, daemon_of(kubo), daemon_of(Kubo(1))) as peer:
        kubo.damage(LEAVES[0], "empty")
        kubo.step_s = 0.5
        await peer.tracker.verify([ROOT], max_age_s=0, wait_s=0)
        await peer.until(TrackerStatus.PIN_ERROR, error=UNHEALABLE)
        await peer.until(TrackerStatus.PINNED)


def _file(number: int) -> dict[bytes, bytes]:
    return split(b"".join(b"%4d%4d" % (number, part) for part in range(12)))[1]


@pytest.mark.slow
async def test_dry_run_heals_only_at_the_next_retry(tmp_path, autojump_clock) -> None:
    kubo = Kubo(0)
    async with holder(tmp_path, daemon_of(kubo), daemon_of(Kubo(1))) as peer:
        kubo.damage(LEAVES[0], "missing")
        assert Finding.DAMAGED == (await peer.verify(heals=False)).finding
        await trio.sleep(60)
        assert LEAVES[0] not in kubo.blocks
        assert [ROOT] == [info.cid async for info in peer.tracker.recover_all()]
        await trio.sleep(5)
        assert BLOCKS == kubo.blocks


@pytest.mark.slow
async def test_healing_survives_a_kill_after_any_command(tmp_path, autojump_clock) -> None:
    commands = 0
    while True:
        kubo, source, folder = Kubo(0), daemon_of(Kubo(1)), tmp_path / str(commands := commands + 1)
        async with holder(folder, daemon_of(kubo), source) as peer:
            kubo.damage(LEAVES[0], "altered")
            kubo.damage(LEAVES[1], "missing")
            await peer.verify(heals=False)
            end = len(kubo.commands) + commands
            await peer.tracker.verify([ROOT], max_age_s=1, wait_s=0)
            while peer.tracker.damage and len(kubo.commands) < end:  # noqa: ASYNC110 - no event
                await trio.sleep(0.001 if kubo.blocks.get(LEAVES[0]) is None else 0.003)
            if not peer.tracker.damage:
                break
        async with holder(folder, daemon_of(kubo), source) as peer:
            await peer.until(TrackerStatus.PINNED)
        assert BLOCKS == kubo.blocks
    assert commands > 10


@pytest.mark.parametrize("kind", ["garbled", "misleading"])
@pytest.mark.parametrize("source", ["member", "network"])
async def test_pin_that_fails_over_a_torn_block_is_healed(
    tmp_path, autojump_clock, kind, source
) -> None:
    kubo = Kubo(0)
    kubo.damage(ROOT, kind)
    kubo.peers = [Kubo(2)] if source == "network" else []
    member = Kubo(1, BLOCKS if source == "member" else {})
    async with holder(tmp_path, daemon_of(kubo), daemon_of(member)) as peer:
        await peer.until(TrackerStatus.PINNED)
    assert BLOCKS == kubo.blocks


@pytest.mark.slow
async def test_copy_that_was_given_up_damaged_is_verified_when_it_is_pinned_again(
    tmp_path, autojump_clock
) -> None:
    kubo = Kubo(0)
    async with holder(tmp_path, daemon_of(kubo), daemon_of(Kubo(1))) as peer:
        kubo.damage(LEAVES[0], "empty")
        await peer.verify(heals=False)
        peer.consensus.unpin(PIN)
        await peer.until(TrackerStatus.UNPINNED)
        peer.consensus.pin(PIN)
        await peer.until(TrackerStatus.PINNED)
        assert BLOCKS == kubo.blocks


@pytest.mark.slow
async def test_recover_verifies_a_lost_pin_when_it_is_made_again(tmp_path, autojump_clock) -> None:
    kubo = Kubo(0)
    async with holder(tmp_path, daemon_of(kubo), daemon_of(Kubo(1))) as peer:
        kubo.damage(LEAVES[0], "empty")
        del kubo.pins[ROOT]
        await peer.tracker.recover(ROOT)
        await peer.until(TrackerStatus.PINNED)
        assert BLOCKS == kubo.blocks


@pytest.mark.parametrize("is_killed", [False, True])
async def test_updated_pin_is_reported_only_after_it_is_verified(
    tmp_path, autojump_clock, is_killed
) -> None:
    new_root, new_blocks = split(bytes(range(88)))
    new: Pin = PIN.replace(cid=new_root, pin_update=ROOT)
    kubo, source = Kubo(0, BLOCKS | new_blocks), daemon_of(Kubo(1))
    async with holder(tmp_path, daemon_of(kubo), source) as peer:
        kubo.damage(LEAVES[0], "missing")
        peer.consensus.pin(new)
        while new_root not in kubo.pins:  # noqa: ASYNC110 - no event
            await trio.sleep(0.0005)
        if not is_killed:
            await peer.until(TrackerStatus.PINNED, new_root)
        assert is_killed != kubo.has_intact(LEAVES[0])
    async with holder(tmp_path, daemon_of(kubo), source, pins=(PIN, new)) as peer:
        await peer.until(TrackerStatus.PINNED, new_root)
        assert kubo.has_intact(LEAVES[0])
    assert "pin/update" in kubo.commands


@pytest.mark.slow
@pytest.mark.parametrize(("obstacle", "failing"), [("full disk", ["healing"]), ("no source", [])])
async def test_healing_is_failing_only_while_it_raises(
    tmp_path, autojump_clock, obstacle, failing
) -> None:
    kubo, source = Kubo(0), Kubo(1, BLOCKS if obstacle == "full disk" else {})
    async with holder(tmp_path, daemon_of(kubo), daemon_of(source)) as peer:
        kubo.damage(LEAVES[0], "missing")
        kubo.max_bytes = 0
        await peer.verify()
        await trio.sleep(200)
        assert failing == [task.name for task in peer.tracker.tasks if task.is_failing]
        kubo.max_bytes = 10_000
        source.blocks |= BLOCKS
        await trio.sleep(310)
        assert not peer.tracker.damage
        assert not any(task.is_failing or task.queue_length for task in peer.tracker.tasks)


@pytest.mark.slow
async def test_repository_is_read_ever_less_often_for_a_block_that_stays_altered(
    tmp_path, autojump_clock
) -> None:
    kubo = Kubo(0)
    async with holder(tmp_path, daemon_of(kubo), daemon_of(Kubo(1))) as peer:
        kubo.damage(LEAVES[0], "altered")
        kubo.has_drop = False
        await peer.verify()
        await trio.sleep(200)

    assert 3 <= sum(r.flag("drop") for r in kubo.requests("repo/verify")) <= 7


@pytest.mark.slow
@pytest.mark.parametrize("cure", ["upgrade", "unpin"])
async def test_replacement_is_failing_while_a_block_stays_altered(
    tmp_path, autojump_clock, cure
) -> None:
    kubo = Kubo(0)
    async with holder(tmp_path, daemon_of(kubo), daemon_of(Kubo(1))) as peer:
        kubo.damage(LEAVES[0], "altered")
        kubo.has_drop = False
        await peer.verify()
        await trio.sleep(400)
        assert ["altered-blocks"] == [task.name for task in peer.tracker.tasks if task.is_failing]
        if cure == "unpin":
            peer.consensus.unpin(PIN)
        else:
            kubo.has_drop = True
        await trio.sleep(330)
        assert not any(task.consecutive_failures for task in peer.tracker.tasks)


@pytest.mark.slow
async def test_review_reads_the_marks_of_dead_pins_by_the_page(tmp_path, autojump_clock) -> None:
    pins = [pin(number) for number in range(200)]
    async with holder(tmp_path, daemon_of(Kubo(0)), pins=pins):
        await trio.sleep(5)
    async with holder(tmp_path, daemon_of(Kubo(0)), pins=pins) as peer:
        await trio.sleep(5)
        damage = peer.tracker.damage
        with patch.object(damage, "_select", wraps=damage._select) as select:
            await trio.sleep(10)
    assert select.call_count < len(pins)
