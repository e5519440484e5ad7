"""Sends requests to the HTTP APIs of random members, and checks the responses."""

import json
from contextvars import copy_context
from functools import partial
from urllib.parse import urlencode

import trio

from node.ipfs.car import Block
from node.limits import CLOCK_TOLERANCE_S
from pinstate.cid import cid_text, parse_cid
from pinstate.pin import Pin
from pinstate.pin_json import parse_time, time_text
from tests.simulation.content.asgi import Reply
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.durable_copies import UPLOADED
from tests.simulation.content.journal import BLOCKS, FILES
from tests.simulation.content.machine import Machine
from tests.simulation.content.pinset import Write
from tests.support.kubo.blocks import ADD_OPTIONS, multipart
from tests.support.kubo.model import KuboPin
from tests.support.node.cars import car
from tests.support.node.fake_floodsub import wall_clock

_QUIET_S = 3
"""Longer than the time between two commands with which a member changes one pin."""


class Users:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._rng = cluster.rng
        self._journal = cluster.journal
        self._pinset = cluster.pinset
        self._is_overtaking = False
        self._cids = list(FILES)[: cluster.profile.files]

    async def run(self, until: float) -> None:
        profile = self._cluster.profile
        async with trio.open_nursery() as nursery:
            self._cluster.interfere = partial(copy_context().run, nursery.start_soon, self._write)
            while await self._cluster.pause(profile.request_pause_s, until):
                nursery.start_soon(getattr(self, self._rng.choice(profile.requests)))
            self._cluster.interfere = None

    async def race(self) -> None:
        """Write one pin three times, so quickly that the members still work on the previous write."""
        cid, profile = self._pinned_cid(), self._cluster.profile
        async with trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(self._write, cid)
                await trio.sleep(self._rng.random() * 5 * (profile.delay_s + profile.kubo_s))

    async def overtake(self) -> None:
        """Upload a file while a short partition delays another user's pin of it."""
        cluster, cid = self._cluster, self._rng.choice(self._cids)
        if self._is_overtaking:
            return
        self._is_overtaking = cluster.is_disturbed = True
        machine = cluster.any_python()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._pin, cid, None, machine)
            # The partition begins before the member has read the pinset, or after that.
            await trio.sleep(self._rng.uniform(0, 5) * cluster.profile.delay_s)
            self._journal.note(machine, "is cut off")
            cluster.network.isolate(str(machine.peer))
            nursery.start_soon(self.upload, cid)
            await trio.sleep(3)
            self._journal.note("network", "heals")
            cluster.network.heal()
        await trio.sleep(3)
        self._is_overtaking = False

    async def _write(self, cid: bytes) -> None:
        await self._rng.choice([self._pin, self.move, self.move, self.remove, self.upload])(cid)

    async def pin(self) -> None:
        await self._pin(self._provided_cid())

    async def pin_many(self) -> None:
        """Pin several files at once. Most are on every Kubo already, and some only with their root."""
        machine = self._cluster.any_python()
        async with trio.open_nursery() as nursery:
            for cid in self._rng.sample(self._cids, min(5, len(self._cids))):
                blocks = BLOCKS[cid]
                for each in self._cluster.machines:
                    each.kubo.add_blocks(self._rng.choice([*[blocks] * 6, {cid: blocks[cid]}, {}]))
                nursery.start_soon(self._pin, cid, None, machine)

    async def pin_again(self) -> None:
        """Give a pin other replication factors, and perhaps other holders."""
        await self._pin(self._pinned_cid())

    async def move(self, cid: bytes = b"") -> None:
        """Import a pin with holders of the user's choice."""
        write, factor = self._pinset.expect(cid or self._pinned_cid()), self._rng.choice([1, 1, 2])
        holders = [
            str(machine.peer) for machine in self._rng.sample(self._cluster.machines, factor)
        ]
        body = json.dumps({"cid": cid_text(write.cid), "type": "pin", "allocations": holders})
        line = f"POST /pins?{write.query}&replication={factor}"
        self._journal.note("user", "imports", body)
        await self._send(write, self._cluster.any_python(), line, body.encode())

    async def pin_with_expiry(self) -> None:
        """Pin for a while. Half of the users extend that at about the time of the expiry."""
        cid = self._provided_cid()
        for _ in range(self._rng.choice([1, 2])):
            lifetime_s = self._rng.choice([10, 30, 3000])
            earliest = wall_clock() + lifetime_s * 10**9
            options = {"expire-at": time_text(earliest)}, {"expire-in": f"{lifetime_s}s"}
            reply = await self._pin(cid, options[self._pinset.request_count(cid) % 2])
            if reply.is_success and not self._cluster.known_limits.explains_lifetime(cid):
                expiry, latest = reply.objects[0]["expire_at"], wall_clock() + lifetime_s * 10**9
                is_right = earliest - CLOCK_TOLERANCE_S * 10**9 <= parse_time(expiry) <= latest
                self._journal.check(
                    is_right, "an expiry is right", f"{lifetime_s} s end at {expiry}"
                )
            await trio.sleep(min(lifetime_s, 30) + self._rng.uniform(-2, 10))

    async def remove(self, cid: bytes = b"") -> None:
        write = self._pinset.expect(cid or self._pinned_cid(), is_removal=True)
        reply = await self._send(
            write, self._cluster.any_python(), f"DELETE /pins/{cid_text(write.cid)}"
        )
        if reply.is_success or reply.status == 404:
            self._journal.check(
                None in self._pinset.versions(write.cid, write.began_at),
                "responses are true",
                f"{cid_text(write.cid)} is in the pinset, but its removal got {reply}",
            )

    async def replace(self) -> None:
        write = self._pinset.expect(self._provided_cid(), replaces=self._pinned_cid())
        body = json.dumps({"cid": cid_text(write.cid)} | write.fields("meta")).encode()
        line = f"POST /pins/{cid_text(write.replaces)}"
        self._journal.note("user", "asks for a replacement", body.decode())
        await self._send(write, self._cluster.any_python(), line, body, api="pinning")

    async def upload(self, cid: bytes = b"") -> None:
        cid, machine = cid or self._rng.choice(self._cids), self._cluster.any_python()
        if cid in FILES:
            await self._upload(cid, machine, ADD_OPTIONS, FILES[cid])
        else:
            blocks = map(Block._make, BLOCKS[cid].items())
            await self._upload(cid, machine, {"format": "car"}, car(cid, *blocks))

    async def upload_car(self) -> None:
        """Upload a file as one CAR or as two. Some users forget the first of the two."""
        cid, machine = self._rng.choice(self._cids), self._cluster.any_python()
        blocks = [Block(*item) for item in BLOCKS[cid].items()]
        self._rng.shuffle(blocks)
        first = self._rng.choice([0, self._rng.randrange(len(blocks))])
        if first and self._rng.random() < 0.8:
            await self._upload_without_pin(cid, machine, blocks[:first])
        await self._upload(cid, machine, {"format": "car"}, car(cid, *blocks[first:]))

    async def _upload_without_pin(self, cid: bytes, machine: Machine, blocks: list[Block]) -> None:
        needed, began_at = self._rng.choice([1, 2]), trio.current_time()
        line = f"POST /add?format=car&no-pin=true&replication={needed}"
        reply = await machine.request(line, multipart(car(cid, *blocks)))
        if reply.is_success:
            self._journal.events["partial upload succeeds"] += 1
            named = reply.objects[-1]["allocations"]
            takers = [
                m
                for m in self._cluster.machines
                if all(m.kubo.stored_at[block.cid] >= began_at for block in blocks)
            ]
            self._journal.check(
                len(named) >= needed and len(takers) >= needed,
                "an upload has its copies",
                f"a part of {cid_text(cid)} for {named} reached only {takers}",
            )

    async def _upload(
        self,
        cid: bytes,
        machine: Machine,
        form: dict[str, str],
        data: bytes,
        *,
        local_share: float = 0.2,
    ) -> Reply:
        write, is_local = self._pinset.expect(cid), self._rng.random() < local_share
        options = self._options(write) | form | ({"local": "true"} if is_local else {})
        self._journal.note("user", "uploads", cid_text(cid))
        unanswered = self._cluster.known_limits.unanswered_uploads
        unanswered[write.label] = machine
        reply = await self._send(write, machine, f"POST /add?{urlencode(options)}", multipart(data))
        if not reply.is_unknown:
            del unanswered[write.label]
        is_refused = reply.status == 400 or not (reply.is_success or reply.is_unknown)
        self._journal.check(
            not (is_refused and write.is_committed),
            "responses are true",
            f"{write.label} got {reply}",
        )
        # Many clients read no trailers, and take the root CID for a success.
        if reply.status == 200 and any(line.get("cid") == cid_text(cid) for line in reply.objects):
            self._journal.events["upload succeeds"] += 1
            self._cluster.copies.promised[cid] = write.label
            # A pin that is older than the upload may have lost blocks, so it needs a verification.
            holders = [
                m
                for m in self._cluster.copies.holders_since(cid, write.began_at)
                if m.pinned_at[cid] > write.began_at
                or self._cluster.damage.passes(m, Pin(cid=cid), write.began_at)
            ]
            needed = max(1, options["replication-min"])
            if options["replication-min"] == -1 and not self._cluster.is_disturbed:
                needed = 2
            self._journal.check(
                write.is_committed and (machine in holders if is_local else len(holders) >= needed),
                "an upload has its copies",
                f"{write.label} of {cid_text(cid)} succeeded with copies on {holders}",
            )
            durable = self._cluster.damage.durable.among(holders, Pin.of(cid), write.began_at)
            self._journal.check(
                machine in durable if is_local else len(durable) >= needed,
                UPLOADED,
                f"{write.label} of {cid_text(cid)} succeeded with durable copies on {durable}",
            )
        return reply

    async def read_status(self) -> None:
        cid, began_at = self._pinned_cid(), trio.current_time()
        reply = await self._cluster.any_python().request(f"GET /pins/{cid_text(cid)}")
        self._check_statuses(reply, began_at)

    async def list_statuses(self) -> None:
        began_at = trio.current_time()
        self._check_statuses(await self._cluster.any_python().request("GET /pins"), began_at)

    def _check_statuses(self, reply: Reply, began_at: float) -> None:
        for status in reply.objects if reply.is_success else ():
            cid = parse_cid(status["cid"])
            holders = {str(m.peer) for m in self._cluster.copies.holders_since(cid, began_at)}
            for peer, info in status["peer_map"].items():
                is_true = info["status"] != "pinned" or peer in holders
                self._journal.check(
                    is_true, "status is true", f"{peer} has not pinned {cid_text(cid)}"
                )

    async def pin_on_kubo(self) -> tuple[Machine, bytes] | None:
        """Pin a file as an operator does with ``ipfs add``. Return where, unless it was left undone."""
        cid, machine = self._rng.choice(self._cids), self._cluster.any_python()
        kubo = machine.kubo
        # Kubo has no conditional commands, so no member can spare a pin that races with its own.
        is_quiet = (
            kubo.is_up and max(kubo.used_at[cid], kubo.asked_at) < trio.current_time() - _QUIET_S
        )
        # A store cannot tell a second pin of a CID from the first.
        if is_quiet and not (machine.has_store and self._pinset.was_requested(cid)):
            self._journal.note(machine, "gets an operator's pin", cid_text(cid))
            kubo.add_blocks(BLOCKS[cid])
            kubo.pins[cid] = KuboPin("recursive", self._rng.choice(["", "mine"]))
            self._cluster.copies.operator_pins.add((machine, cid))
            return machine, cid
        return None

    def _pinned_cid(self) -> bytes:
        return self._rng.choice([pin.cid for pin in self._pinset.state.list()] or self._cids)

    def _provided_cid(self) -> bytes:
        """Return a file. Most are on one Kubo until its next garbage collection."""
        cid = self._rng.choice(self._cids)
        if self._rng.random() < 0.9:
            self._rng.choice(self._cluster.machines).kubo.add_blocks(BLOCKS[cid])
        return cid

    def _options(self, write: Write) -> dict[str, object]:
        minimum, maximum = self._rng.choice(self._cluster.profile.factors)
        options = write.options | {"replication-min": minimum, "replication-max": maximum}
        if minimum > 0 and self._rng.random() < 0.3:
            options["user-allocations"] = self._rng.choice(self._cluster.machines).peer
        return options

    async def _pin(
        self, cid: bytes, more: dict[str, str] | None = None, machine: Machine | None = None
    ) -> Reply:
        write = self._pinset.expect(cid)
        options = self._options(write) | (more or {})
        if self._rng.random() < 0.05:
            options["mode"] = "direct"
        line = f"POST /pins/{cid_text(cid)}?{urlencode(options, safe=':')}"
        reply = await self._send(write, machine or self._cluster.any_python(), line)
        if not reply.is_unknown:
            self._journal.check(
                reply.is_success == write.is_committed,
                "responses are true",
                f"{write.label} got {reply}",
            )
        return reply

    async def _send(
        self, write: Write, machine: Machine, line: str, body: bytes = b"", api: str = "rest"
    ) -> Reply:
        is_down = not machine.backend
        reply = await machine.request(line, body, api=api)
        if is_down or not reply.is_unknown:
            write.ended_at = trio.current_time()
        return reply
