"""The pins that only a hard run has. A method that raises ``Failed`` may be called again."""

import random
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from operator import call
from typing import Final

from pinstate.cid import cid_text
from tests.system.content_chaos.dags import UNUSUAL, Dag, absent, incomplete
from tests.system.content_chaos.disks import Links
from tests.system.content_chaos.machines import Machine, Machines
from tests.system.content_chaos.uploads import Upload

_DEAD_PINS: Final = 200


def _send_all(requests: Iterable[Callable[[], object]]) -> None:
    with ThreadPoolExecutor(16) as threads:
        list(threads.map(call, requests))


class HardPins:
    """Unusual DAGs, which the cluster must keep, and *hopeless* pins, which nobody can store."""

    def __init__(self, machines: Machines, seed: int, names: Iterable[str]) -> None:
        self._machines = machines
        self._dice = dice = random.Random(f"{seed} hard pins")
        self._unusual = [UNUSUAL[name](dice) for name in names]
        self._large, self._small = incomplete(dice, 80, 250_000), incomplete(dice, 8, 4000)
        self._dead = [absent(dice) for _ in range(_DEAD_PINS)]
        self.hopeless = {dag.root: dag for dag in (self._large, self._small, *self._dead)}
        self.uploads = [Upload({}, {}, 2, root=dag.root) for dag in self._unusual]
        self.links: Links = {}
        self.sizes_bytes: dict[bytes, int] = {}
        """The size of the existing blocks of each DAG that was pinned here."""

    def pin(self, dag: Dag, *holders: Machine) -> None:
        """Give the blocks to the Kubo of each holder, and pin them there."""
        self.links |= dag.links
        self.sizes_bytes[dag.root] = dag.size_bytes
        for machine in holders if dag.blocks else ():
            machine.put_blocks(dag.car())
        named = ",".join(machine.peer_id for machine in holders)
        query = {"replication": len(holders), "user-allocations": named}
        holders[0].ask(f"POST /pins/{cid_text(dag.root)}", params=query)

    def unpin(self, *roots: bytes) -> None:
        pinned, asked = self._machines.pinset().keys() & roots, self._machines.serving()[0]
        _send_all(partial(asked.ask, f"DELETE /pins/{cid_text(root)}") for root in pinned)

    def add_unusual(self) -> None:
        """Pin each unusual DAG in both groups."""
        for number, dag in enumerate(self._unusual):
            self.pin(dag, self._machines.all[number], self._machines.all[-1 - number % 2])

    def add_hopeless(self) -> None:
        """Add the missing hopeless pins, and the blocks that a collection has taken from them.

        The holder of the large DAG gets no dead pins. They would occupy its workers, and so hide
        retries that come too early.
        """
        first, *others = self._machines.all
        self.pin(self._large, first)
        self.pin(self._small, others[0], others[-1])
        at_first = {
            r for r, pin in self._machines.pinset().items() if first.peer_id in pin.allocations
        }
        self.unpin(*(dag.root for dag in self._dead if dag.root in at_first))  # A drain moves them.
        pinset = self._machines.pinset()
        missing = [dag for dag in self._dead if dag.root not in pinset]
        _send_all(partial(self.pin, dag, *self._dice.sample(others, 2)) for dag in missing)

    def remove_hopeless(self) -> None:
        self.unpin(*self.hopeless)
