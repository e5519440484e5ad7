"""Gives many small files to one Kubo, and pins them together."""

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from unittest.mock import patch

import trio

from tests.simulation.content.cluster import Cluster
from tests.simulation.content.machine import Machine
from tests.simulation.content.stage import File, pin


def provide(cluster: Cluster, count: int) -> list[bytes]:
    """Put files on the first Kubo, connect the Kubos, and return the roots."""
    cluster.connect_kubos(cluster.machines)
    files = [File(str(number)) for number in range(count)]
    for file in files:
        cluster.machines[0].kubo.add_blocks(file.blocks)
    return [file.cid for file in files]


async def pin_at_once(holder: Machine, cids: Sequence[bytes]) -> None:
    async with trio.open_nursery() as nursery:
        for cid in cids:
            nursery.start_soon(pin, holder, cid, holder)


@contextmanager
def counted(machine: Machine) -> Iterator[Counter[str]]:
    calls, run = Counter(), machine.kubo.run

    def count(command, request):
        calls[command] += 1
        return run(command, request)

    with patch.object(machine.kubo, "run", count):
        yield calls
