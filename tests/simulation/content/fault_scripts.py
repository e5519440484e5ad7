"""Scenarios that show the seeded faults for which the nemesis causes no event."""

import trio

from node.errors import IPFSError
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.fetching import pin_at_once, provide
from tests.simulation.content.stage import File, pin, scenario
from tests.simulation.content.uploading import before_commands
from tests.support.kubo.model import KuboPin


@scenario(kubo_s=0.0002)
async def pins_of_a_failed_batch_are_made_alone(cluster: Cluster) -> None:
    cids, holder, refused = provide(cluster, 10), cluster.machines[1], []

    def refuse_batches(command, request):
        if command == "pin/add" and len(request.cids) > 1:
            refused.extend(request.cids)
            raise IPFSError("seeded")

    before_commands(holder, refuse_batches)
    await pin_at_once(holder, cids)
    await trio.sleep(2)

    assert refused
    cluster.journal.check(set(cids) == holder.kubo.pins.keys(), "progress", "pins are missing")


@scenario(scrub_interval_s=0)
async def lost_pins_with_altered_blocks_are_healed(
    cluster: Cluster, way: str, is_operators: bool
) -> None:
    (good, bad), files = cluster.machines, [File("one"), File("two")]
    for file in files:
        good.kubo.add_blocks(file.blocks)
        bad.kubo.add_blocks(file.blocks)
        if is_operators:
            bad.kubo.set_pin(file.cid, KuboPin("recursive", "mine"))
        await pin(good, file.cid, good, bad)
    await trio.sleep(10)

    for file in files:
        del bad.kubo.pins[file.cid]
        bad.kubo.blocks[next(iter(file.leaves))] = b"altered"
        if way == "recover one":
            await good.request(f"POST /pins/{file.text}/recover")
        elif way == "pin again":
            await pin(good, file.cid, good, bad, options="name=again")
    if way == "recover all":
        await good.request("POST /pins/recover")
    elif way == "restart of Kubo":
        bad.kubo.restart()
    elif way == "restart of the peer":
        bad.crash(1)
    await trio.sleep(90 if way == "count" else 30)

    for file in files:
        [status] = (await good.request(f"GET /pins/{file.text}")).objects
        assert "pinned" == status["peer_map"][str(bad.peer)]["status"]
        cluster.journal.check(file.is_on(bad), "copies heal", f"{bad} counts an altered copy")
