"""Record the clients' operations as histories of registers, and check these at the end of a run.

Clients write numbers. Each number is a write to the register ``number % REGISTERS``, and each read
returns one register. The check uses values and times, but no log indexes or terms. ``check_clients``
also checks each read at once, by its index.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from typing import TYPE_CHECKING

from raft_over_libp2p.types import LogType
from tests.simulation.core.linearizability import Operation, why_not_linearizable
from tests.simulation.core.violation import violated

if TYPE_CHECKING:
    from tests.simulation.core.check_commitment import CommitmentCheck
    from tests.simulation.core.server import Server


REGISTERS = 4


class History:
    """The operations of all clients, with their start and end times."""

    def __init__(self, commitment: CommitmentCheck) -> None:
        self._commitment = commitment
        self._writes: dict[bytes, Operation] = {}
        self._reads: list[tuple[int, Operation]] = []
        self._waiting: dict[Server, list[tuple[int, int, Operation]]] = defaultdict(list)
        """Confirmed reads whose server has not applied their index yet, as (index, register, read)."""
        self._applied: list[list[int]] = [[] for _ in range(REGISTERS)]
        """The indexes of the committed writes to each register."""
        self._followed = 0

    def writes(self, payloads: list[bytes], now: float) -> None:
        """Record that ``payloads`` were proposed."""
        for payload in payloads:
            self._writes[payload] = Operation(payload, now)

    def wrote(self, payload: bytes, now: float) -> None:
        """Record that the write of ``payload`` was acknowledged."""
        self._writes[payload].ended = now

    def refused(self, payload: bytes) -> None:
        """Remove a write that was definitely not applied. No read may return it."""
        del self._writes[payload]

    def confirmed(self, server: Server, token: int, began: float, index: int) -> None:
        """Record a confirmed read. It ends when ``server`` has applied ``index``."""
        self._waiting[server].append((index, token % REGISTERS, Operation(None, began)))
        self.applied(server)

    def applied(self, server: Server) -> None:
        """End the reads whose index ``server`` has applied."""
        waiting = self._waiting.get(server)
        if not waiting:
            return
        now = server.world.now
        still = []
        for index, register, read in waiting:
            if server.applied < index:
                still.append((index, register, read))
                continue
            if server.is_astray:
                violated(
                    "linearisable reads", f"{server.id} reads a state that was never committed"
                )
            read.value, read.ended = self._value(register, server.applied), now
            self._reads.append((register, read))
        self._waiting[server] = still

    def crashed(self, server: Server) -> None:
        """Discard the reads that wait for ``server``."""
        self._waiting.pop(server, None)

    def _value(self, register: int, applied: int) -> bytes | None:
        """Return the value of ``register`` after the committed entries up to ``applied``."""
        entries = self._commitment.entries
        while self._followed < len(entries):
            entry = entries[self._followed]
            self._followed += 1
            if entry.type is LogType.COMMAND and entry.data.isdigit():
                self._applied[int(entry.data) % REGISTERS].append(self._followed)
        places = self._applied[register]
        newest = bisect_right(places, applied) - 1
        return entries[places[newest] - 1].data if newest >= 0 else None

    def judge(self) -> int:
        """Check all histories. Return the number of reads.

        Raises:
            Violation: the history of a register is not linearisable.

        """
        for register in range(REGISTERS):
            writes = {p: w for p, w in self._writes.items() if int(p) % REGISTERS == register}
            reads = [read for of, read in self._reads if of == register]
            why = why_not_linearizable(writes, reads)
            if why is not None:
                violated("linearisable history", f"register {register}: {why}")
        return len(self._reads)
