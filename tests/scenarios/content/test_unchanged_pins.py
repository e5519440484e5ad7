"""``DELETE /raft/unchanged-pins`` removes a pin only if it is still as the client has listed it."""

import pytest
import trio

from node.api.pin_lists import UNCHANGED_PATH, line_of
from pinstate.pin_json import pin_to_json
from tests.simulation.content.stage import File, pin, scenario


async def listed(machine, file):
    stored = (await machine.backend.pins.latest_state()).get(file.cid)
    return stored and pin_to_json(stored)


async def remove(machine, *lines):
    reply = await machine.request(f"DELETE {UNCHANGED_PATH}", b"".join(map(line_of, lines)))
    return [(each["outcome"], each["error"]) for each in reply.objects]


@pytest.mark.parametrize("asked", [0, 1])
@scenario(is_quick=True)
async def test_pin_that_was_added_again_stays_and_the_others_go(cluster, asked):
    first, files = cluster.machines[0], [File(name) for name in "abc"]
    for file in files:
        await pin(first, file.cid, first, options="name=site&meta-a=b&expire-in=1h")
    lines = [await listed(first, file) for file in files]
    await trio.sleep(1)
    await first.request(f"POST /raft/keep-options/pins/{files[1].text}")
    await first.request(f"DELETE /pins/{files[2].text}")

    assert [
        ("done", ""),
        ("not-done", "the pin was written again after it was listed, and stays"),
        ("not-done", "pin is not part of the pinset"),
    ] == await remove(cluster.machines[asked], *lines)
    assert [False, True, False] == [bool(await listed(first, file)) for file in files]


@scenario(size=3)
async def test_member_that_has_missed_the_new_write_does_not_remove_it(cluster):
    file = File("a")
    lagging = next(m for m in cluster.machines if not m.backend.consensus.raft.is_leader)
    leader = next(m for m in cluster.machines if m.backend.consensus.raft.is_leader)
    await pin(leader, file.cid, leader)
    line = await listed(lagging, file)
    await trio.sleep(1)
    cluster.network.isolate(str(lagging.peer))
    await pin(leader, file.cid, leader)
    cluster.network.heal()

    [(outcome, _)] = await remove(lagging, line)

    assert ("not-done", True) == (outcome, bool(await listed(leader, file)))


@scenario()
async def test_line_that_is_no_whole_ordinary_pin_removes_nothing(cluster):
    first, file = cluster.machines[0], File("a")
    await pin(first, file.cid, first)
    line = await listed(first, file)

    results = await remove(
        first, {"cid": file.text}, {}, line | {"type": "meta-pin"}, line | {"timestamp": "never"}
    )

    assert {"not-done"} == {outcome for outcome, _ in results}
    assert ("whole pin" in results[0][1], "sharded" in results[2][1]) == (True, True)
    assert line == await listed(first, file)
