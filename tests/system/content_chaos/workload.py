"""The clients: uploads, moves, drains, rebalances and garbage collection. None asks for a repair."""

import random
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import count
from threading import Event, Lock
from typing import Any, Final

from pinstate.cid import cid_text, parse_cid
from tests.system.content_chaos.disks import Links
from tests.system.content_chaos.hard_pins import HardPins
from tests.system.content_chaos.journal import Journal
from tests.system.content_chaos.last_copies import EVERYWHERE
from tests.system.content_chaos.machines import Failed, Machine, Machines
from tests.system.content_chaos.space_rules import is_refusal
from tests.system.content_chaos.uploads import FACTORS, Upload, make_upload
from tests.system.content_chaos.verdict import without_whole_copy

_UPLOADERS: Final = 2
_MAX_UPLOADS: Final = 600
_MAX_CONTENT_BYTES: Final = 150_000_000
"""Both limits are spread over the run, and include the uploads that fail."""
_MAX_HARD_CONTENT_BYTES: Final = 40_000_000
"""A lost repository may get all its content over the slow link."""
_UNHANDLED: Final = "500 Internal Server Error"
"""The answer to an exception that no handler expects. Other errors have a JSON body."""
_LONG_CALL_S: Final = 40.0
_WHOLE_DRAIN_EVERY: Final = 5
_WHOLE_DRAIN_S: Final = 240.0
"""For the machines to return, for their copies to be restored, and for the drain itself."""


class Workload:
    """Each of :meth:`clients` runs in a thread of its own, until ``is_over`` is set."""

    def __init__(
        self,
        machines: Machines,
        journal: Journal,
        seed: int,
        seconds: float,
        hard_pins: HardPins | None,
    ) -> None:
        self.acknowledged: list[Upload] = list(hard_pins.uploads) if hard_pins else []
        self.temporary: list[Upload] = []
        """Acknowledged uploads whose pins a client will remove. The faults spare them, too."""
        self.refused: dict[str, Upload] = {}
        """The uploads whose answer says that nothing was committed, by their names."""
        self.links: Links = hard_pins.links if hard_pins else {}
        self.hard_pins = hard_pins
        self.errors: list[str] = []
        """Describes each unhandled exception, each pin of a refused upload, and each drain that went wrong while the faults paused."""
        self.is_over = Event()
        self.turn = Lock()
        """Is held during a fault, and during a drain that is to reach its end."""
        self.collecting = Lock()
        """Is held during a garbage collection."""
        self.uploading_since: dict[str, float] = {}
        """When each running upload began, by its name."""
        self.wanted_moves: list[tuple[Upload, Machine]] = []
        """The next moves: each pin is to get that machine as a holder."""
        self._machines = machines
        self._journal = journal
        self._seed = seed
        self._seconds = seconds
        self._max_bytes = _MAX_HARD_CONTENT_BYTES if hard_pins else _MAX_CONTENT_BYTES
        self._drained: set[Machine] = set()
        self._failed_names: set[str] = set()
        """The names of the uploads that failed. Their pins may exist, but no fault spares their content."""

    def _loops(self) -> list[Callable[[random.Random], None]]:
        loops = [partial(self._upload_files, number) for number in range(_UPLOADERS)]
        loops += [self._move_pins, self._drain_members, self._collect_garbage]
        return loops + ([self._rebalance] if self.hard_pins else [])

    def clients(self) -> list[Callable[[], None]]:
        return [
            partial(loop, random.Random(f"{self._seed} {number}"))
            for number, loop in enumerate(self._loops())
        ]

    def choose_upload(self, dice: random.Random) -> Upload:
        """Return an acknowledged upload. The few unusual DAGs come up more often than the files."""
        unusual = self.hard_pins.uploads if self.hard_pins else []
        return dice.choice(unusual if unusual and dice.random() < 0.15 else self.acknowledged)

    def upload(self, upload: Upload, asked: Machine) -> None:
        """Send ``upload`` and count it as acknowledged, or raise ``Failed``."""
        self.send(upload, upload.factor, asked)
        self.acknowledged.append(upload)

    def cancel_drains(self) -> bool:
        """Try to let all members take pins again, and tell whether they do."""
        for machine in list(self._drained):
            asked = machine if machine.is_serving else self._machines.serving()[0]
            request = partial(asked.ask, f"DELETE /raft/drain/{machine.peer_id}")
            if machine.is_gone or self._try("cancel", str(machine), request):
                self._drained.remove(machine)
        return not self._drained

    def _try(self, kind: str, details: str, request: Callable[[], object]) -> bool:
        began = time.monotonic()
        try:
            request()
        except Failed as error:
            self._journal.write(
                f"{kind} failed", f"{details}, after {time.monotonic() - began:.1f} s: {error}"
            )
            if str(error) == _UNHANDLED:
                self.errors.append(f"a peer had an unhandled exception: {kind}, {details}")
            return False
        self._journal.write(kind, f"{details}, after {time.monotonic() - began:.1f} s")
        return True

    def _upload_files(self, number: int, dice: random.Random) -> None:
        pause_s, serials = 0.0, count()
        while not self.is_over.wait(pause_s):
            upload, asked = make_upload(dice), dice.choice(self._machines.serving())
            name = f"upload {number} {next(serials)}"
            self._upload_as("upload", name, upload, asked, self.acknowledged)
            share = max(1 / _MAX_UPLOADS, upload.size_bytes / self._max_bytes)
            pause_s = max(1.0, share * _UPLOADERS * self._seconds)

    def _upload_as(
        self, kind: str, name: str, upload: Upload, asked: Machine, kept: list[Upload]
    ) -> bool:
        """Send a new upload, and tell whether it was acknowledged. If so, it is added to ``kept``."""

        def request() -> None:
            try:
                self.send(upload, upload.factor, asked)
            except Failed as error:
                if is_refusal(error.status):
                    self.refused[name] = upload
                self._failed_names.add(name)
                raise
            kept.append(upload)

        upload.options = {**upload.options, "name": name}
        self.uploading_since[name] = time.monotonic()
        details = f"{name}, {upload.size_bytes} bytes, factor {upload.factor}, at {asked}"
        if is_done := self._try(kind, details, request):
            self._journal.write("acknowledged", f"{cid_text(upload.root)}, {details}")
        del self.uploading_since[name]
        return is_done

    def list_pins(self, asked: Machine) -> list[dict[str, Any]]:
        """Return the pinset, or raise ``Failed``. A pin of a refused upload is added to ``errors``."""
        pins = asked.ask("GET /allocations?consistency=linearizable&timeout=5s")
        for pin in pins:
            if self.refused.pop(pin["name"], None):
                self.errors.append(f"{pin['name']} was refused, but left the pin {pin['cid']}")
        return pins

    def send(self, upload: Upload, factor: int, asked: Machine) -> None:
        """Send ``upload`` and set its root, or raise ``Failed``."""
        query = {**upload.options, "replication": factor, "stream-channels": "false"}
        (added,) = asked.ask("POST /add", params=query, timeout_s=_LONG_CALL_S, **upload.request())
        upload.root = parse_cid(next(each["cid"] for each in added if each["name"] == "upload"))

    def _move_pins(self, dice: random.Random) -> None:
        """Change factors and holders. Only this client writes a pin again, so its writes are in order."""
        while not self.is_over.wait(dice.uniform(0.5, 3)):
            if not self.acknowledged:
                continue
            asked, factor = dice.choice(self._machines.serving()), dice.choice(FACTORS)
            upload, named = self.choose_upload(dice), dice.sample(self._machines.all, 3)
            kind = dice.choice(("new factor", "new holders", "new holders", "second upload"))
            if kind == "second upload" and not upload.files:
                kind = "new factor"
            if self.wanted_moves:
                upload, first = self.wanted_moves.pop(0)
                kind, factor, named = "new holders", 2, list(dict.fromkeys([first, *named]))
            named = named[:factor] if kind == "new holders" and factor != EVERYWHERE else []
            query = {"replication": factor}
            if named:
                query["user-allocations"] = ",".join(machine.peer_id for machine in named)
            cid = cid_text(upload.root)
            request = partial(asked.ask, f"POST /pins/{cid}", params=query)
            if kind == "second upload":
                request = partial(self.send, upload, factor, asked)
            details = f"{cid}, factor {factor} {' '.join(map(str, named))}, at {asked}"
            if self._try(kind, details, request):
                upload.factor = factor
            else:
                upload.unknown_factors.add(factor)

    def _drain_members(self, dice: random.Random) -> None:
        """Drain one member at a time. Under faults, nearly all drains are cancelled before their end.

        A drain needs a moment in which all pins have their copies. So the faults pause for some drains.
        """
        numbers = count(-1)
        while not self.is_over.wait(dice.uniform(10, 30)):
            if self.cancel_drains():
                if next(numbers) % _WHOLE_DRAIN_EVERY:
                    machine, patience_s = dice.choice(self._machines.all), dice.choice((0, 10, 30))
                    drain = partial(self._drain, machine, dice, patience_s)
                    self._try("drain under faults", str(machine), drain)
                else:
                    with self.turn, self._without_hopeless_pins():
                        self._drain_to_the_end(dice.choice(self._machines.serving()), dice)
                self.is_over.wait(dice.uniform(0, 5))
                self.cancel_drains()

    @contextmanager
    def _without_hopeless_pins(self) -> Iterator[None]:
        """Remove the pins that cannot be stored for the time of the block, because no drain ends beside them."""
        self._insist("removal of failed uploads", self._remove_failed_uploads)
        if self.hard_pins:
            self._insist("removal of hopeless pins", self.hard_pins.remove_hopeless)
        yield
        if self.hard_pins:
            self.cancel_drains()
            self._insist("hopeless pins", self.hard_pins.add_hopeless)

    def _remove_failed_uploads(self) -> None:
        """Remove the pins of failed uploads. A fault may have destroyed the only copy after the commit."""
        began_at = time.monotonic()
        while any(since < began_at for since in list(self.uploading_since.values())):
            time.sleep(0.2)  # Each request has a timeout.
        asked = self._machines.serving()[0]
        for pin in self.list_pins(asked):
            if pin["name"] in self._failed_names:
                asked.ask(f"DELETE /pins/{pin['cid']}")
                self._journal.write("pin of a failed upload removed", pin["cid"])

    def _insist(self, kind: str, request: Callable[[], None]) -> None:
        while not self.is_over.is_set() and not self._try(kind, "all", request):
            self.is_over.wait(2)

    def _drain_to_the_end(self, machine: Machine, dice: random.Random) -> None:
        """Drain ``machine`` while the other clients go on, and check on the disks that it may be removed."""
        uploads = list(self.acknowledged)
        if self._try("drain", str(machine), partial(self._drain, machine, dice, _WHOLE_DRAIN_S)):
            with self.collecting:
                others = [each.store() for each in self._machines.living() if each is not machine]
                self.errors += [
                    f"{machine} is drained, but no other disk has all of {cid_text(upload.root)}"
                    for upload in without_whole_copy(uploads, others, self.links)
                ]
        elif not self.is_over.is_set():
            self.errors.append(f"the drain of {machine} did not end in {_WHOLE_DRAIN_S:.0f} s")

    def _drain(self, machine: Machine, dice: random.Random, patience_s: float) -> None:
        """Run rounds on one member, as the command does. A round that fails is repeated."""
        self._drained.add(machine)
        self._journal.write("drain begins", str(machine))
        deadline, asked = time.monotonic() + patience_s, dice.choice(self._machines.serving())
        request, query = f"POST /raft/drain/{machine.peer_id}", {"retry": "true"}
        while True:
            try:
                last = asked.ask(request, params=query, timeout_s=_LONG_CALL_S)[-1]
            except Failed as error:
                last = {"error": str(error)}
            if last.get("is_done"):
                return
            self._journal.write("drain waits", str(last)[:2000])
            if time.monotonic() > deadline or self.is_over.wait(2):
                raise Failed("interrupted")
            query = {"retry": "false"}

    def _rebalance(self, dice: random.Random) -> None:
        """Run single rounds, and interrupt some. A member refuses a round while a holder is down."""

        def run_round(asked: Machine, within_s: float) -> None:
            self._journal.write("rebalance ends", str(asked.rebalance(within_s))[:2000])

        while not self.is_over.wait(dice.uniform(5, 15)):
            asked, within_s = dice.choice(self._machines.serving()), dice.choice((3, 40, 40))
            self._try("rebalance", f"at {asked}", partial(run_round, asked, within_s))

    def _collect_garbage(self, dice: random.Random) -> None:
        # The cluster's collection waits long for hopeless pins, and no block is damaged meanwhile.
        cluster_odds = 0.1 if self.hard_pins else 0.5
        while not self.is_over.wait(dice.uniform(3, 12)):
            machine = dice.choice(self._machines.serving())
            with self.collecting:
                if dice.random() < cluster_odds:
                    request = partial(machine.ask, "POST /ipfs/gc", timeout_s=_LONG_CALL_S)
                    self._try("cluster's collection", f"at {machine}", request)
                else:
                    request = partial(machine.ask_kubo, "repo/gc", timeout_s=_LONG_CALL_S)
                    self._try("Kubo's collection", f"on {machine}", request)
