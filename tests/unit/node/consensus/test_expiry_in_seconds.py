"""Each call by which a program writes pins refuses an expiry in seconds, and changes nothing."""

import pytest

from pinstate import PinState
from tests.support.node.world import PEERS, a_world, pin

GOOD = pin("a")
MISTAKE = GOOD.replace(expire_at=2_000_000_000)
WRITES = {
    "log_pin": lambda peer: peer.log_pin(MISTAKE),
    "log_if_unchanged": lambda peer: peer.log_if_unchanged([(None, pin("b")), (GOOD, MISTAKE)]),
    "rollback": lambda peer: peer.rollback(PinState([pin("b").replace(expire_at=2_000_000_000)])),
}


@pytest.mark.parametrize("call", WRITES)
async def test_write_is_refused_before_anything_is_committed(autojump_clock, call: str) -> None:
    async with a_world() as world, world.peer(PEERS[0], []) as peer:
        await peer.log_pin(GOOD)

        with pytest.raises(ValueError, match="nanoseconds"):
            await WRITES[call](peer)

        assert PinState([GOOD]) == peer.state()


async def test_first_pinset_is_refused_and_the_folder_stays_new(autojump_clock) -> None:
    async with a_world() as world:
        with pytest.raises(ValueError, match="nanoseconds"):
            async with world.peer(PEERS[0], [], state=PinState([MISTAKE])):
                pytest.fail("the block began")
        async with world.peer(PEERS[0], [], state=PinState([GOOD])) as peer:
            assert PinState([GOOD]) == peer.state()


async def test_forwarded_pin_is_committed_and_can_be_changed(autojump_clock) -> None:
    async with a_world() as world, world.peer(PEERS[0], []) as peer:
        await peer.log_pin(MISTAKE, forwarded_by=PEERS[1])

        await peer.log_pin(MISTAKE.replace(name="new"))
        await peer.rollback(PinState([MISTAKE]))

        assert PinState([MISTAKE]) == peer.state()
