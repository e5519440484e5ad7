"""Operators who hand their own copies over to the cluster, while members are killed."""

from urllib.parse import urlencode

import trio

from pinstate.cid import cid_text
from tests.simulation.content.healing_users import HealingUsers
from tests.simulation.content.machine import Machine


class AdoptingUsers(HealingUsers):
    async def adopt(self) -> None:
        """Pin a file on one Kubo, and hand it over. Some requests cannot be allocated."""
        copies, profile = self._cluster.copies, self._cluster.profile
        if not (own := await self.pin_on_kubo()):
            return
        machine, cid = own
        write = self._pinset.expect(cid)
        options = self._options(write)
        if self._rng.random() < 0.2:
            options |= {"replication-min": 9, "replication-max": 9}
        copy = machine.kubo.pins[cid]
        copies.offers[machine, cid].append((copy, write))
        async with trio.open_nursery() as nursery:
            if "crash" in profile.faults and self._rng.random() < 0.25:
                nursery.start_soon(self._kill_soon, machine)
            line = f"POST /raft/adopt/{cid_text(cid)}?{urlencode(options)}"
            reply = await self._send(write, machine, line)
            self._journal.check(
                reply.is_unknown or reply.is_success == write.is_committed,
                "responses are true",
                f"{write.label} got {reply}",
            )
            if reply.is_success:
                self._journal.events["adoption succeeds"] += 1
                copies.note_adopted(machine, cid, copy)

    async def _kill_soon(self, machine: Machine) -> None:
        profile = self._cluster.profile
        await trio.sleep(self._rng.random() * (10 * profile.delay_s + 2 * profile.kubo_s))
        self._cluster.is_disturbed = True
        if machine.process:
            machine.crash()
