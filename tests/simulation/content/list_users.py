"""Users whose lists give different versions of a pin the same timestamp."""

import json

import trio

from pinstate.pin import Pin
from pinstate.pin_json import pin_to_json
from tests.simulation.content.adopting_users import AdoptingUsers
from tests.simulation.content.pinset import label_of


class ListUsers(AdoptingUsers):
    async def list_factor(self) -> None:
        """Change the factors of a pin twice, so that it may return to its earlier holders."""
        cid = self._pinned_cid()
        for least, most in self._rng.choices(self._cluster.profile.factors, k=2):
            if pin := self._pinset.state.get(cid):
                factors = {"replication_factor_min": least, "replication_factor_max": most}
                await self._send_list(pin, {"cid": pin.cid_text, **factors})
            await trio.sleep(self._rng.choice([0, 0.3, 3]))

    async def remove_and_import(self) -> None:
        """Bring a pin back before, while or after its holders unpin it."""
        if pin := self._pinset.state.get(self._pinned_cid()):
            await self.remove(pin.cid)
            await trio.sleep(self._rng.choice([0, 0.3, 3]))
            await self._send_list(pin, pin_to_json(pin))

    async def _send_list(self, earlier: Pin, fields: dict[str, object]) -> None:
        write = self._pinset.expect(earlier.cid)
        body = json.dumps(fields | write.fields("metadata"))
        self._journal.note("user", "imports", body)
        machine = self._cluster.any_python()
        await self._send(write, machine, "POST /pins?keep-dates=true", body.encode())
        for pin in filter(None, self._pinset.versions(earlier.cid, write.began_at)):
            if (label_of(pin), pin.timestamp) == (write.label, earlier.timestamp):
                self._journal.events["keeps a date"] += 1
