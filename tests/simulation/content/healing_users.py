"""The requests that verify copies, that pin difficult content, or that could destroy content which has no copy yet."""

import json

import trio

from pinstate.cid import cid_text, parse_cid
from tests.simulation.content.copies import EVIDENCE_S, is_allocated
from tests.simulation.content.journal import BLOCKS, DEEP_FILE, LONG_HASH_FILE, RARE_FILES
from tests.simulation.content.pinset import describe
from tests.simulation.content.users import Users
from tests.simulation.content.verdict import check_verdict_during_faults

_PATIENCE_S = 2
"""A slower request may have stopped waiting for Kubo."""


class HealingUsers(Users):
    async def pin_own_content(self) -> None:
        """Add a new file to the Kubo of a member without a pin, and ask that member to pin it."""
        new = [cid for cid in self._cids if not self._pinset.was_requested(cid)]
        cid, machine = self._rng.choice(new or self._cids), self._cluster.any_python()
        kubo, began_at = machine.kubo, trio.current_time()
        kubo.add_blocks(BLOCKS[cid])
        starts = kubo.starts
        reply = await self._pin(cid, None, machine)
        pin = self._pinset.state.get(cid)
        is_quick = trio.current_time() < began_at + _PATIENCE_S
        is_calm = kubo.is_up and kubo.starts == starts and not kubo.unreadable
        is_alone = self._pinset.request_count(cid) == 1 and not machine.has_store
        if not (pin and reply.is_success and is_quick and is_calm and is_alone):
            return
        if not is_allocated(machine, pin) and self._cluster.damage.has_kept(machine, pin, began_at):
            self._journal.events["keeps content"] += 1
            self._journal.check(
                self._cluster.copies.holders_since(cid, began_at),
                "content stays until it is stored",
                f"{machine} has {describe(pin)} without a pin",
            )

    async def add_deep_file(self) -> None:
        await self._add(DEEP_FILE)

    async def add_long_hash(self) -> None:
        await self._add(LONG_HASH_FILE)

    async def _add(self, cid: bytes) -> None:
        self._rng.choice(self._cluster.machines).kubo.add_blocks(BLOCKS[cid])
        await self._rng.choice([self.upload, self._pin])(cid)

    async def pin_rare_file(self) -> None:
        """Pin a file of which no Kubo has the leaf. Of the first such file, none has any block."""
        dead, *_ = cids = list(RARE_FILES)
        if (cid := self._rng.choice(cids)) != dead:
            _, *nodes = BLOCKS[cid].items()
            self._rng.choice(self._cluster.machines).kubo.add_blocks(dict(nodes))
        await self._pin(cid)

    async def read_verdict(self) -> None:
        await check_verdict_during_faults(self._cluster.any_python())

    async def update(self) -> None:
        """Pin a file as a new version of a pin with which it shares a block."""
        old = self._pinned_cid()
        similar = [c for c in self._cids if BLOCKS[c].keys() & BLOCKS[old].keys()]
        cid = self._rng.choice(similar or self._cids)
        self._rng.choice(self._cluster.machines).kubo.add_blocks(BLOCKS[cid])
        await self._pin(cid, {"pin-update": cid_text(old)})

    async def collect_garbage(self, *, is_forced: bool = False) -> None:
        copies = self._cluster.copies
        if not copies.collections:
            copies.collections.append(trio.current_time())
            copies.is_collection_forced = is_forced
            query = self._rng.choice(["", "", "local=true"]) + "&force=true" * is_forced
            if (await self._cluster.any_python().request(f"POST /ipfs/gc?{query}")).is_unknown:
                await trio.sleep(EVIDENCE_S)
            copies.collections.clear()

    async def force_collection(self) -> None:
        await self.collect_garbage(is_forced=True)

    async def recover(self) -> None:
        line, began_at = f"POST /pins/{cid_text(self._pinned_cid())}/recover", trio.current_time()
        self._check_statuses(await self._cluster.any_python().request(line), began_at)

    async def verify(self) -> None:
        """Have the holders verify one pin or all. GET is a dry run."""
        cluster, began_at = self._cluster, trio.current_time()
        named = self._rng.choice([[], [self._pinned_cid()], [self._pinned_cid()]])
        body = json.dumps({"cids": list(map(cid_text, named))}).encode() if named else b""
        line = f"{self._rng.choice(['GET', 'POST', 'POST'])} /raft/verify"
        reply = await cluster.any_python().request(line, body)
        if not (reply.is_success and reply.objects[-1].get("is_complete")):
            return
        self._journal.events["verifies"] += 1
        machines = {str(machine.peer): machine for machine in cluster.machines}
        for result in (line for line in reply.objects if "cid" in line):
            for copy in result["copies"]:
                if copy["condition"] in {"damaged", "healed"}:
                    machine, cid = machines[copy["peer"]], parse_cid(result["cid"])
                    was_fetched = machine.pinned_at.get(cid, 0) > began_at
                    self._journal.check(
                        cluster.damage.was_harmed(machine, cid)
                        or (was_fetched and copy["condition"] == "healed"),
                        "responses are true",
                        f"no fault explains {result}",
                    )
        whole = [
            machine
            for cid in named or BLOCKS
            for machine in cluster.copies.holders_since(cid, began_at)
            if any(
                pin and cluster.damage.was_whole(machine, pin, began_at)
                for pin in self._pinset.versions(cid, began_at - EVIDENCE_S)
            )
        ]
        counts = reply.objects[-1]
        self._journal.check(
            counts["whole"] + counts["healed"] <= len(whole),
            "responses are true",
            f"a verification of {body.decode() or 'all pins'} found {counts}, but only {whole} were whole",
        )
