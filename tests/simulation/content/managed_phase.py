"""The calm phase of managed members. One of them gets little room, and nobody runs ``ipfs gc``."""

from collections.abc import Callable, Iterable

import trio

from node.ipfs.car import Block
from pinstate.cid import cid_text
from tests.simulation.content import upkeep
from tests.simulation.content.asgi import Reply
from tests.simulation.content.calm_phase import METRICS_S, CalmPhase
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.collections_watch import GRACE_S, RESTS, START_S, CollectionsWatch
from tests.simulation.content.journal import BIG_FILES, BLOCKS, LEAF_BYTES, VERSIONS
from tests.simulation.content.machine import Machine
from tests.simulation.content.pinset import Write
from tests.simulation.content.room_watch import NEED, NO_NEW_COPY, give_room, leave_room, room_of
from tests.support.node.cars import car

REFUSED = "an upload without room is refused"
ARRIVES = "what fits arrives"
GARBAGE = "garbage goes when its room is needed"
SHARED = "shared blocks block no move"
_, _SMALL, _MEDIUM, _LARGE, _OVERSIZED = BIG_FILES
_FETCH_S = 30
"""For a member to notice its room, and to fetch a file."""
_COLLECTED_S = GRACE_S + START_S + _FETCH_S


class ManagedPhase(CalmPhase):
    """Each step begins without large files and without garbage, and with room on all members."""

    def __init__(self, cluster: Cluster, watch: CollectionsWatch) -> None:
        super().__init__(cluster, watch)
        others = [machine for machine in cluster.machines if machine is not self._crowded]
        self._roomy = self._rng.choice([m for m in others if m.is_managed] or [None])
        self._bound = self._rng.choice(cluster.profile.bounds)
        self._holders: tuple[Machine, ...] = ()
        """The holders of the next pin. Without any, it is for everywhere."""

    async def play(self) -> None:
        if self._roomy:
            await super().play()

    async def _prepare(self) -> None:
        """Clear the leftovers, which may have the blocks that a step expects a member to lack."""
        for machine in self._cluster.python_machines:
            await upkeep.clear_leftovers(self._cluster, machine)
        for cid in (*BIG_FILES, *VERSIONS):  # The steps remove these pins, and make others.
            self._cluster.groups_before_outage.pop(cid, None)

    async def _play_step(self, step: str) -> None:
        await self._remove_all([*BIG_FILES, *VERSIONS])
        self._clear_garbage()
        await trio.sleep(METRICS_S)
        await super()._play_step(step)
        self._journal.events[f"ends {step}"] += 1
        for machine in self._cluster.machines:
            give_room(machine)

    def _options(self, write: Write) -> dict[str, object]:
        factor, peers = len(self._holders) or -1, ",".join(str(m.peer) for m in self._holders)
        options = write.options | {"replication-min": factor, "replication-max": factor}
        return options | ({"user-allocations": peers} if peers else {})

    async def _upload_to(self, cid: bytes, taker: Machine, *holders: Machine) -> Reply:
        self._holders, data = holders, car(cid, *map(Block._make, BLOCKS[cid].items()))
        return await self._upload(cid, taker, {"format": "car"}, data, local_share=0)

    async def _store(self, cid: bytes, holder: Machine) -> None:
        reply = await self._upload_to(cid, holder, holder)
        self._journal.check(reply.is_success, ARRIVES, f"{holder} has room, but answers {reply}")

    async def _pin_everywhere(self, cid: bytes) -> None:
        write = self._pinset.expect(cid)
        line = f"POST /pins/{cid_text(cid)}?{write.query}&replication=-1"
        reply = await self._send(write, self._cluster.any_python(), line)
        self._journal.check(reply.is_success, "progress", f"{write.label} got {reply}")

    async def _remove_all(self, cids: Iterable[bytes]) -> None:
        if pinned := [cid for cid in cids if cid in self._pinset.state]:
            for cid in pinned:
                await self.remove(cid)
            await trio.sleep(10)

    async def _leave(self, leaves: int, bound: str = "") -> None:
        """Leave the crowded member room for so many large leaves, and wait until all members know."""
        leave_room(self._crowded, leaves * LEAF_BYTES, bound or self._bound)
        await trio.sleep(METRICS_S)

    async def _expect(
        self, is_met: Callable[[], bool], within_s: float, check: str, what: str
    ) -> None:
        with trio.move_on_after(within_s):
            while not is_met():  # noqa: ASYNC110 - the mock clock makes this cheap
                await trio.sleep(1)
        text = f"{self._crowded} lacks {what}, and has room for {room_of(self._crowded)} bytes"
        self._journal.check(is_met(), check, text)

    async def _expect_copy(self, cid: bytes, within_s: float, check: str) -> None:
        await self._expect(lambda: cid in self._crowded.kubo.pins, within_s, check, cid_text(cid))

    def _check_unfetched(self, root: bytes, since: float) -> None:
        stored_at = self._crowded.kubo.stored_at
        count = sum(stored_at[cid] > since for cid in BLOCKS[root] if cid != root)
        text = f"{self._crowded} has written {count} leaves of {cid_text(root)}"
        self._journal.check(not count, NO_NEW_COPY, text)

    async def _perhaps_restart(self) -> None:
        if self._rng.random() < 0.5:
            self._cluster.is_disturbed = True
            self._crowded.crash()
            await trio.sleep(2 * METRICS_S)

    async def _drain(self) -> None:
        """Drain the roomy member while only the crowded one can take a pin."""
        for machine in self._cluster.machines:
            if machine not in {self._crowded, self._roomy}:
                leave_room(machine, 0, "limit")
        await trio.sleep(METRICS_S)
        with trio.move_on_after(_COLLECTED_S):
            while any(cid in self._roomy.kubo.pins for cid in (*BIG_FILES, *VERSIONS)):
                await upkeep.drain(self._cluster, self._roomy)
                await trio.sleep(5)
        await self._cancel_drain(self._roomy)

    # -- the steps

    async def undo_removal(self) -> None:
        """Remove the only copy on a member that is nearly full, and pin it again minutes later."""
        await self._store(_OVERSIZED, self._crowded)
        await self._leave(2)
        await self.remove(_OVERSIZED)
        await self._perhaps_restart()
        await trio.sleep(START_S)
        await self._pin_everywhere(_OVERSIZED)
        await self._expect_copy(_OVERSIZED, _FETCH_S, NEED)

    async def refuse_upload(self) -> None:
        """Upload too much for a needed holder. Then upload what fits once the remains have gone."""
        crowded, machines = self._crowded, self._cluster.machines
        await self._store(_SMALL, crowded)
        await self._leave(leaves := self._rng.choice([0, 8]))
        holders = self._rng.choice([machines, (), ()]) if len(machines) == 2 else machines
        # Only the floor ends an import that has begun below the limit.
        may_pass = leaves and self._bound == "limit"
        taker = self._roomy if may_pass else self._rng.choice([crowded, self._roomy])
        reply = await self._upload_to(_OVERSIZED, taker, *holders)
        is_named = str(crowded) in str(reply) or str(crowded.peer) in str(reply)
        self._journal.check(
            is_named and _OVERSIZED not in self._pinset.state, REFUSED, f"{taker} answers {reply}"
        )
        if leaves:
            await self._perhaps_restart()
            await self._upload_after_collection()

    async def _upload_after_collection(self) -> None:
        taker = self._rng.choice([self._crowded, self._roomy])
        reply = await self._upload_to(_MEDIUM, taker, *self._cluster.machines)
        self._journal.check(reply.is_success, GARBAGE, f"{taker} answers {reply}")

    async def await_room(self) -> None:
        """Pin two files for a full member, and then give it room for the smaller one."""
        kubo, began_at = self._crowded.kubo, trio.current_time()
        await self._store(_SMALL, self._crowded)
        await self._leave(0)
        for cid in (_OVERSIZED, _MEDIUM):
            await self._store(cid, self._roomy)
            await self._pin_everywhere(cid)
        await trio.sleep(10)
        await self._perhaps_restart()
        self._check_unfetched(_MEDIUM, began_at)
        collections = kubo.calls["repo/gc"]
        await self._leave(12)
        await self._expect_copy(_MEDIUM, _FETCH_S, ARRIVES)
        await trio.sleep(_COLLECTED_S)
        self._check_unfetched(_OVERSIZED, began_at)
        count = kubo.calls["repo/gc"] - collections
        self._journal.check(count <= 1, RESTS, f"{self._crowded} has collected {count} times")

    async def need_garbage(self) -> None:
        """Let a pin, an upload, a move or the floor need the room of a removed pin."""
        crowded, need = self._crowded, self._rng.choice(self._cluster.profile.needs)
        await self._store(_LARGE, crowded)
        await self._remove_all([_LARGE])
        await self._perhaps_restart()
        if need == "floor":
            await self._leave(-2, "disk")
            await self._expect(lambda: room_of(crowded) > 0, _COLLECTED_S, GARBAGE, "its floor")
            return
        await self._leave(self._rng.choice([0, 2]))
        if need == "upload":
            await self._upload_after_collection()
        else:
            await self._store(_MEDIUM, self._roomy)
            await (self._drain() if need == "move" else self._pin_everywhere(_MEDIUM))
            await self._expect_copy(_MEDIUM, _COLLECTED_S, GARBAGE)

    async def move_versions(self) -> None:
        """Drain the holder of three versions. Only the holder of a fourth has room, and not for a whole one."""
        first, *others = VERSIONS
        await self._store(first, self._crowded)
        for cid in others:
            await self._store(cid, self._roomy)
        await self._leave(5)
        await self._drain()
        for cid in others:
            await self._expect_copy(cid, _FETCH_S, SHARED)

    async def lose_room(self) -> None:
        """Let another program take the disk while a member fetches a file, and free it later."""
        crowded, kubo = self._crowded, self._crowded.kubo
        await self._store(_OVERSIZED, self._roomy)
        before_bytes, speed = kubo.size_bytes, kubo.write_bytes_per_s
        kubo.write_bytes_per_s = 4 * LEAF_BYTES
        await self._pin_everywhere(_OVERSIZED)
        await self._expect(
            lambda: kubo.size_bytes > before_bytes + 2 * LEAF_BYTES, _FETCH_S, ARRIVES, "all leaves"
        )
        await self._leave(2, "disk")
        await trio.sleep(self._rng.choice([0, _COLLECTED_S]))
        kubo.write_bytes_per_s = speed
        give_room(crowded)
        await self._expect_copy(_OVERSIZED, _FETCH_S, ARRIVES)

    async def churn(self) -> None:
        """Pin and remove large files while the room varies. Then the room stays too small for all."""
        crowded, rng, cids = self._crowded, self._rng, [*BIG_FILES, *VERSIONS]
        await self._store(_SMALL, crowded)
        await self._leave(rng.randrange(12))
        for cid in rng.choices(cids, k=12):
            if cid in self._pinset.state:
                await self.remove(cid)
            else:
                await self._store(cid, self._roomy)
                await self._pin_everywhere(cid)
            if rng.random() < 0.3:
                leave_room(crowded, rng.randrange(-2 * LEAF_BYTES, 10 * LEAF_BYTES), "disk")
            await trio.sleep(rng.choice([0, 0, 1, 10]))
        await self._perhaps_restart()
        await trio.sleep(_COLLECTED_S)
        kubo, since = crowded.kubo, trio.current_time()
        collections = kubo.calls["repo/gc"]
        kept = {cid for root in kubo.pins for cid in kubo.dag(root)}
        room_bytes = room_of(crowded) + sum(len(b) for c, b in kubo.blocks.items() if c not in kept)
        # A pin that waits for room has fetched its root block, which Kubo counts as garbage. If removing
        # such blocks would seem to make room for a pin, the member may run one more garbage collection.
        # Invariant 10 of ``node.space.automatic_collection`` allows that.
        may_collect = any(
            sum(len(b) for cid, b in BLOCKS[root].items() if cid not in kubo.blocks) <= room_bytes
            for root in cids
            if root in self._pinset.state and root not in kubo.pins
        )
        await trio.sleep(START_S)
        for root in (cid for cid in cids if cid in self._pinset.state):
            self._check_unfetched(root, since)
            lacking_bytes = sum(len(b) for cid, b in BLOCKS[root].items() if cid not in kept)
            # The roots of the waiting pins come back after a collection.
            if lacking_bytes + 2 * LEAF_BYTES < room_bytes or lacking_bytes < room_of(crowded):
                await self._expect_copy(root, 0, ARRIVES)
        count = kubo.calls["repo/gc"] - collections
        self._journal.check(count <= may_collect, RESTS, f"{crowded} has collected {count} times")

    async def spare_holder(self) -> None:
        """Upload a file for everywhere that is too large for a third member. Two copies are enough."""
        if len(self._cluster.machines) < 3:
            return
        await self._store(_SMALL, self._crowded)
        await self._leave(self._rng.choice([0, 8, 20]))
        began_at = trio.current_time()
        machines = self._cluster.machines
        # An upload waits for the answer of a spare holder only if that holder cannot fetch.
        others = [machine for machine in machines if machine is not self._crowded]
        self._cluster.connect_kubos(self._rng.choice([machines, others]))
        reply = await self._upload_to(_OVERSIZED, self._roomy)
        self._cluster.connect_kubos(machines)
        self._journal.check(reply.is_success, ARRIVES, f"{self._roomy} answers {reply}")
        await trio.sleep(START_S)
        self._check_unfetched(_OVERSIZED, began_at)
