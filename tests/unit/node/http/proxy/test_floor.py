"""The proxy stores nothing on a managed Kubo whose disk is at its floor."""

import pytest
import trio

from node.account.space import NO_ROOM
from tests.support.node.accounts import account_of
from tests.support.node.proxy_rig import Rig

ADDRESS = "/ip4/127.0.0.1/tcp/5001"
FORWARDED = ["block/put", "dag/put?pin=false", "dag/import", "files/write?arg=/a"]


@pytest.fixture
def rig() -> Rig:
    made = Rig(settings={"node_multiaddress": ADDRESS})
    made.member.address = ADDRESS
    return made


def reach_floor(rig: Rig) -> None:
    account_of(rig.member).note_disk(1000, 1000)


@pytest.mark.parametrize("target", [*FORWARDED, "add", "block/put?pin=true"])
async def test_write_is_refused(rig: Rig, target: str) -> None:
    reach_floor(rig)

    answer = await rig.upload(target)

    assert answer.status >= 500
    assert NO_ROOM.encode() in answer.body
    assert [] == rig.member.uploads == rig.member.consensus.committed
    assert b"hello" not in b"".join(rig.received)


@pytest.mark.parametrize("target", ["cat?arg=a", "files/rm?arg=/a"])
async def test_reads_and_removals_go_on(rig: Rig, target: str) -> None:
    reach_floor(rig)

    assert b"kubo" == (await rig.ask(target)).body


async def test_running_write_ends(rig: Rig, autojump_clock: object) -> None:
    async def fill_disk(stream: trio.abc.Stream) -> None:
        await stream.receive_some()
        reach_floor(rig)
        await trio.sleep_forever()

    rig.serve = fill_disk

    with trio.fail_after(5):
        assert NO_ROOM.encode() in (await rig.upload("dag/import")).body
