"""The peer runs ``repo verify --drop`` only when it must replace an altered block.

That command also removes each intact block that Kubo fails to read.
"""

from pathlib import Path

import pytest
import trio

from node.errors import IPFSError
from node.tracker.interface import TrackerStatus
from node.tracker.verification import Finding
from pinstate.cid import cid_text
from pinstate.pin import Pin
from tests.support.kubo.blocks import split
from tests.support.kubo.model import KuboPin
from tests.support.node.healing_rig import Kubo, daemon_of, holder
from tests.unit.node.tracker.steps import (
    A,
)

FILE, FILE_BLOCKS = split(b"two small leaves")
LEAF, *_ = FILE_BLOCKS


@pytest.fixture
def kubo() -> Kubo:
    """Return a Kubo that pins ``FILE`` with an altered leaf. It also has the unrelated block ``A``."""
    kubo = Kubo(0, FILE_BLOCKS | {A: b"a"})
    kubo.pins[FILE] = KuboPin("recursive")
    kubo.damage(LEAF, "altered")
    return kubo


async def heal(folder: Path, kubo: Kubo, others_have=FILE_BLOCKS) -> tuple[Finding, bool]:
    """Verify and heal ``FILE``. Return the finding, and whether all copies need a new verification."""
    other = daemon_of(Kubo(1, others_have))
    async with holder(folder, daemon_of(kubo), other, pins=[Pin.of(FILE)]) as peer:
        return (await peer.verify(FILE)).finding, peer.tracker.damage.recheck.is_needed


def drops(request) -> bool:
    return request.flag("drop")


async def test_altered_block_is_replaced_without_touching_others(
    tmp_path, autojump_clock, kubo
) -> None:
    assert (Finding.HEALED, False) == await heal(tmp_path, kubo)
    assert FILE_BLOCKS | {A: b"a"} == kubo.blocks


async def test_altered_block_stays_while_no_member_has_its_data(
    tmp_path, autojump_clock, kubo
) -> None:
    assert (Finding.DAMAGED, False) == await heal(tmp_path, kubo, {})
    assert LEAF in kubo.blocks


async def test_no_block_is_dropped_while_an_intact_one_cannot_be_read(
    tmp_path, autojump_clock, kubo
) -> None:
    kubo.unreadable.add(A)

    assert (Finding.DAMAGED, False) == await heal(tmp_path, kubo)
    assert {A, LEAF} <= kubo.blocks.keys()


@pytest.mark.parametrize("command", ["pin/update", "repo/verify"])
async def test_no_block_is_dropped_if_the_altered_one_has_gone_meanwhile(
    tmp_path, autojump_clock, kubo, command
) -> None:
    """The peer sends ``pin/update`` only to wait until an earlier ``block rm`` has ended."""

    def remove_first(request):
        kubo.blocks.pop(LEAF, None)
        return kubo.answer(command, request)

    kubo.script(command, remove_first)

    assert (Finding.HEALED, False) == await heal(tmp_path, kubo)
    assert [False] * (command == "repo/verify") == list(map(drops, kubo.requests("repo/verify")))


@pytest.mark.parametrize("is_elsewhere", [True, False])
async def test_dropped_block_of_another_pin_is_fetched_or_puts_all_copies_in_doubt(
    tmp_path, autojump_clock, kubo, is_elsewhere
) -> None:
    kubo.damage(A, "altered")
    others_have = FILE_BLOCKS | ({A: b"a"} if is_elsewhere else {})

    assert (Finding.HEALED, not is_elsewhere) == await heal(tmp_path, kubo, others_have)
    assert others_have == kubo.blocks


@pytest.mark.parametrize("end", ["reported removal", "silent removal", "restart", "refusal"])
async def test_failed_drop_puts_all_copies_in_doubt_unless_kubo_has_refused_it(
    tmp_path, autojump_clock, kubo, end
) -> None:
    async def fail(_request):
        if end == "reported removal":
            yield {"Msg": f"block {cid_text(A)} was corrupt (too many open files), removed"}
        elif end == "silent removal":
            del kubo.blocks[LEAF]
        elif end == "restart":
            kubo.restart()
            await trio.sleep_forever()
        raise IPFSError("the command has failed")

    kubo.script("repo/verify", fail, only=drops)

    _, is_in_doubt = await heal(tmp_path, kubo)

    assert (end != "refusal") == is_in_doubt


async def test_pin_that_failed_over_its_root_is_healed_below_it_too(
    tmp_path, autojump_clock, kubo
) -> None:
    kubo.pins.clear()
    kubo.damage(FILE, "garbled")
    kubo.peers = [other := Kubo(1, FILE_BLOCKS)]
    async with holder(tmp_path, daemon_of(kubo), daemon_of(other), pins=[Pin.of(FILE)]) as peer:
        await peer.until(TrackerStatus.PINNED, FILE)

        assert FILE_BLOCKS | {A: b"a"} == kubo.blocks


async def test_dropped_block_is_replaced_although_its_source_has_stopped(
    tmp_path, autojump_clock, kubo
) -> None:
    other = Kubo(1, FILE_BLOCKS)
    kubo.on_removal = lambda *_: other.stop()
    async with holder(tmp_path, daemon_of(kubo), daemon_of(other), pins=[Pin.of(FILE)]) as peer:
        assert Finding.HEALED is (await peer.verify(FILE)).finding
