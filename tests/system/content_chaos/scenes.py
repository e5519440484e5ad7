"""The scripted parts of a hard run. No client and no random fault runs meanwhile.

Under random faults, nearly any placement, verdict and amount of work has an excuse. So each scene makes
one known change, and these rules hold:

1. A scene that cannot reach its situation fails the run, because its check would be empty.
2. A scene takes its fault back, and the next one is played whatever the result was.
"""

import random
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, Final

from pinstate.cid import cid_text
from tests.system.content_chaos import harm
from tests.system.content_chaos.dags import neighbours
from tests.system.content_chaos.disks import (
    UNREADABLE,
    damage,
    delete_if_unreadable,
    flip_in_tables,
    leave_free,
    stop_compactions,
)
from tests.system.content_chaos.journal import Journal
from tests.system.content_chaos.last_copies import below
from tests.system.content_chaos.machines import Failed, Machine, Machines
from tests.system.content_chaos.nemesis import DISK_FULL, LOW_LIMIT, OUTAGE, Nemesis
from tests.system.content_chaos.observer import Check, Observer
from tests.system.content_chaos.plan import Plan
from tests.system.content_chaos.sites import OFFSITE
from tests.system.content_chaos.uploads import Upload, plain_file
from tests.system.content_chaos.workload import Workload

CHECKS: Final = (
    *("outage", "rest", "hopeless-pins", "rebalance", "full-disk", "usage"),
    *("unreadable-copy", "unreadable-only-copy", "rotten-pebble"),
)
"""The scenes at the end of a run. Each is a method of ``Scenes``."""

_COUNT_S: Final = 15.0
"""A change is in the verdict of each member after this time."""
_STEADY_S: Final = 6.0
"""Longer than the pause between two counts."""
_COLLECTION_S: Final = 180.0
"""A member keeps a moved copy for 60 s, and then begins to collect within 90 s. This has a margin."""
_FULL_S: Final = 45.0
"""Longer than the repair of a refused pin, and than the first three probes of a full disk."""
_PROBE_S: Final = 60.0 + _COUNT_S
"""A full disk is probed at least once in this time."""
_FILES: Final = 12
_FILE_BYTES: Final = 500_000
_CLAIMS: Final = ("verdict", "certain_copies", "survives_members", "survives_group")


class Scenes:
    def __init__(
        self, plan: Plan, machines: Machines, workload: Workload, nemesis: Nemesis, journal: Journal
    ) -> None:
        self.harms: list[str] = []
        self.errors: list[str] = []
        self._plan = plan
        self._machines = machines
        self._workload = workload
        self._nemesis = nemesis
        self._journal = journal
        self._pins = workload.hard_pins
        self._observer = Observer(plan, machines, workload, nemesis, journal)
        self._dice = random.Random(f"{plan.seed} scenes")
        self._name = ""

    def play(self, scene: Callable[[], None]) -> None:
        self._name = scene.__name__.replace("_", " ").strip()
        self._journal.write("scene", self._name)
        try:
            scene()
        except Failed as error:
            self.errors.append(f"{self._name}: {error}")
            self._journal.write("scene failed", self.errors[-1])

    def play_checks(self) -> None:
        for name in self._plan.scenes:
            self.play(getattr(self, f"_{name.replace('-', '_')}"))

    def add_pins(self) -> None:
        """Add the hard pins. Only at this time is each pin certain to be in both groups."""
        self._need(self._pins.add_unusual)
        try:
            self._need(self._observer.unsettled)
            self._need_safe("copies in both groups")
        finally:
            self._need(self._pins.add_hopeless)

    def complete_cluster(self) -> None:
        """Get five running members, and a pinset in which the content of each pin is known."""
        self._need(self._nemesis.unfinished_faults)
        known = {upload.root for upload in self._workload.acknowledged} | self._pins.hopeless.keys()
        self._need(lambda: self._pins.unpin(*self._machines.pinset().keys() - known))
        self._need(lambda: [] if self._workload.cancel_drains() else ["a member is still drained"])
        self._need(self._pins.add_hopeless)

    def _outage(self) -> None:
        """Stop the second group until the repair has moved most of its pins, and start it intact."""
        observer, away = self._observer, self._machines.in_group(OFFSITE)
        before = observer.allocated_copies(*(upload.root for upload in self._workload.acknowledged))
        ids, groups = {machine.peer_id for machine in away}, self._machines.groups()

        def in_both_groups() -> int:
            pins = [pin for root, pin in self._machines.pinset().items() if root in before]
            return sum(bool(pin.allocations & ids and pin.allocations - ids) for pin in pins)

        count = in_both_groups()
        for machine in away:
            machine.kill(peer=True, kubo=True)
        self._journal.write(OUTAGE, OFFSITE)
        try:
            self._need(lambda: [] if in_both_groups() < count / 2 else ["most pins have not moved"])
            self._judge_verdict("a group down", _COUNT_S)
            self._journal.note(f"the outage moved {count - in_both_groups()} of {count} pins")
        finally:
            for machine in away:
                machine.start()
        self._need(self._nemesis.unfinished_faults)

        def lost_groups() -> list[str]:
            return harm.lost_groups(before, observer.allocated_copies(*before), groups)

        # The end of a move could still drop the copy that has returned.
        self._report(
            observer.wait(
                lambda: lost_groups() or observer.unsettled(), self._plan.settle_s, for_s=_STEADY_S
            )
        )

    def _rest(self) -> None:
        """Measure up to three times, because the last moves may still be causing work."""
        self._report(self._observer.wait(self._observer.unrest, 2.5 * self._plan.rest_s))

    def _hopeless_pins(self) -> None:
        """Remove the pins that keep the verdict at "missing", which no disk can contradict."""
        try:
            self._judge_verdict("hopeless pins", _COUNT_S)
        finally:
            self._need(self._pins.remove_hopeless)

    def _usage(self) -> None:
        """Check the sizes that the members have kept through all faults. They measure new ones slowly."""
        self._need_calm()
        self._report(self._observer.wait(self._observer.false_usage, self._plan.settle_s))

    def _rebalance(self) -> None:
        """Put a member above its limit, rebalance, wait for its space to return, and rebalance again."""
        observer, (other, victim) = self._observer, self._machines.all[:2]
        files = [self._upload(victim, other) for _ in range(_FILES)]
        self._need_calm()
        before, (used_bytes, _) = observer.pinning(), victim.space()
        with self._steady_holders(), self._limit(victim, used_bytes - _FILE_BYTES):
            self._journal.write(LOW_LIMIT, str(victim))
            self._finish_rebalance()
            after = observer.pinning()
            self._journal.note(f"the rebalance moved {len(harm.moved(before, after))} pins")
            self._report(harm.idle_rebalance(before, after))
            self._report(harm.lost_groups(before, after, self._machines.groups()))
            if not (gone := [file for file in files if victim.peer_id not in after[file.root]]):
                raise Failed(f"{victim} has given up none of its new files")
            self._judge_collection(victim, gone, used_bytes)
            changed = sum(last["changed"] for last in self._finish_rebalance())
            self._report(harm.restless_rebalance(after, observer.pinning(), changed))

    def _full_disk(self) -> None:
        """Fill the disk of the member with the highest limit, allocate a pin to it, and free the disk."""
        observer, (other, victim) = self._observer, self._machines.all[:2]
        self._need_calm()
        refused = plain_file(self._dice, _FILE_BYTES, 1, other.peer_id)
        self._need(partial(self._workload.send, refused, 1, other))

        def states_but(expected: str) -> list[str]:
            states = observer.ipfs_states(victim).items()
            return [
                f"{m} says that {victim} is {state}" for m, state in states if state != expected
            ]

        with self._steady_holders():
            with self._limit(victim, 10**9):
                self._fill(victim)
                self._journal.write(DISK_FULL, str(victim))
                query = {"replication": 2, "user-allocations": f"{other.peer_id},{victim.peer_id}"}
                other.ask(f"POST /pins/{cid_text(refused.root)}", params=query)
                refused.factor = 2
                self._workload.acknowledged.append(refused)
                self._report(observer.wait(partial(states_but, "full"), 2 * _COUNT_S))
                self._report(self._harms_while_full(victim, other))
                self._report(observer.wait(observer.unsettled, self._plan.settle_s))
            self._report(observer.wait(partial(states_but, "ok"), _PROBE_S))
            self._upload(victim, other)
            self._need(observer.unsettled)

    def _unreadable_copy(self) -> None:
        """Make one of two copies unreadable. No operator deletes the file this time."""
        victim, other = self._machines.all[:2]
        with (
            self._probe("two copies in one group", victim, other) as (root, leaf, _),
            self._unreadable(victim, leaf),
        ):
            self._report(
                self._observer.wait(
                    lambda: (
                        ["the pin has no second readable copy"]
                        if len(self._observer.copies(root)[root]) < 2
                        else []
                    ),
                    self._plan.settle_s,
                )
            )

    def _unreadable_only_copy(self) -> None:
        victim = self._machines.all[0]
        with self._probe("a single copy", victim) as (_, leaf, _), self._unreadable(victim, leaf):
            self._judge_verdict("an unreadable copy", self._notice_s, for_s=_STEADY_S)

    def _rotten_pebble(self) -> None:
        """Flip a bit of a pin's only copy. Pebble ends Kubo at each read of that block."""
        victim = next(machine for machine in self._machines.all if machine.kubo.has_pebble)
        ends, interval_s = self._nemesis.vitals.ends_at_rot, self._plan.scrub_interval_s
        with (
            self._probe("a single copy on pebble", victim) as (_, leaf, data),
            self._rotten(victim, leaf, data),
        ):
            self._need(lambda: [] if ends else ["no check has met the flipped bit"])
            self._judge_verdict("a rotten table", self._notice_s, for_s=interval_s)
            self._journal.note(f"the rotten table ended Kubo {len(ends)} times")
            self._report(harm.repeated_ends(ends, interval_s))

    # -- situations

    def _upload(self, *holders: Machine) -> Upload:
        file = plain_file(self._dice, _FILE_BYTES, len(holders), *(m.peer_id for m in holders))
        self._need(partial(self._workload.upload, file, holders[0]))
        return file

    def _fill(self, machine: Machine) -> None:
        self._need(lambda: [] if leave_free(machine.kubo.folder, 0) else ["the disk is not full"])

    @contextmanager
    def _limit(self, machine: Machine, limit_bytes: int) -> Iterator[None]:
        """Change the limit of ``machine``. Afterwards it has the limit and the disk of its site."""
        try:
            self._need(partial(machine.set_limit, limit_bytes))
            self._observer.sleep(_STEADY_S)
            yield
        finally:
            self._need(partial(self._nemesis.restore_space, machine))

    def _finish_rebalance(self) -> list[dict[str, Any]]:
        """Repeat rounds as the command does, and wait for the disks. Return the last line of each round."""
        asked, rounds = self._dice.choice(self._machines.all), []

        def unfinished() -> list[str]:
            rounds.append(asked.rebalance(self._plan.settle_s))
            self._journal.write("rebalance ends", str(rounds[-1])[:2000])
            return [] if rounds[-1]["is_done"] else [f"unfinished: {rounds[-1]['reasons']}"]

        self._need(unfinished)
        self._need_calm()
        return rounds

    @contextmanager
    def _probe(self, situation: str, *holders: Machine) -> Iterator[tuple[bytes, bytes, bytes]]:
        """Pin a new DAG, and wait for the verdict "safe". Yield its root, a leaf, and the leaf's data."""
        dag = neighbours(self._dice)
        leaf, ids = dag.links[dag.root][1], {machine.peer_id for machine in holders}
        try:
            self._need(lambda: self._pins.pin(dag, *holders))
            for machine in holders:  # An automatic collection may have come before the pin.
                self._need(partial(machine.put_blocks, dag.car()))
            self._need(
                lambda: (
                    []
                    if self._observer.copies(dag.root)[dag.root] == ids
                    else ["the new pin is not on its holders"]
                )
            )
            self._need_safe(situation)
            yield dag.root, leaf, dag.blocks[leaf]
        finally:
            self._need(lambda: self._pins.unpin(dag.root))

    @contextmanager
    def _unreadable(self, machine: Machine, block: bytes) -> Iterator[None]:
        if not damage(machine.kubo.folder, block, UNREADABLE, self._dice):
            raise Failed(f"{machine} lacks the block")
        self._journal.write(UNREADABLE, f"on {machine}")
        try:
            yield
        finally:
            delete_if_unreadable(machine.kubo.folder, block)

    @contextmanager
    def _rotten(self, machine: Machine, block: bytes, data: bytes) -> Iterator[None]:
        kubo, marker = machine.kubo, data[-32:-1]
        machine.kill(peer=False, kubo=True)
        stop_compactions(kubo.folder)
        kubo.run("pin", "ls", "--type=recursive")  # Opening the store moves its log into a table.
        try:
            if not flip_in_tables(kubo.folder, marker):
                raise Failed("no table has the block")
            machine.rotten.add(block)
            machine.start()
            yield
        finally:
            machine.kill(peer=False, kubo=True)
            flip_in_tables(kubo.folder, marker)
            machine.rotten.clear()
            machine.start()

    # -- waiting and judging

    @property
    def _notice_s(self) -> float:
        """The time in which the scrub meets a fault twice, and a count shows it."""
        return 2 * self._plan.scrub_interval_s + _COUNT_S

    def _need(self, check: Check) -> None:
        if problems := self._observer.wait(check, self._plan.settle_s):
            raise Failed(problems[0])

    def _need_calm(self) -> None:
        """Remove the hopeless pins, and wait until exactly the holders of each upload pin it."""

        def surplus() -> list[str]:
            pinset, pinning = self._machines.pinset(), self._observer.pinning()
            return [
                f"{cid_text(root)} is still pinned on a former holder"
                for root, names in pinning.items()
                if root in pinset and len(pinset[root].holders(names)) < len(names)
            ]

        self._need(self._pins.remove_hopeless)
        self._need(lambda: self._observer.unsettled() or surplus())

    @contextmanager
    def _steady_holders(self) -> Iterator[None]:
        """Report the pins that move back and forth during the block."""
        with self._observer.histories() as (allocated, pinned):
            yield
        self._report(harm.back_and_forth(allocated) or harm.back_and_forth(pinned))

    def _judge_collection(self, machine: Machine, gone: list[Upload], used_bytes: int) -> None:
        """Wait for ``machine`` to delete the files that are ``gone``. It had ``used_bytes`` with them."""
        blocks = [block for file in gone for block in below(file.root, self._workload.links)]
        began = time.monotonic()

        def unfreed() -> list[str]:
            return harm.unfreed(
                str(machine),
                given_up_bytes=sum(file.size_bytes for file in gone),
                freed_bytes=used_bytes - machine.space()[0],
                left_blocks=sum(map(machine.store().is_good, blocks)),
            )

        self._report(self._observer.wait(unfreed, _COLLECTION_S))
        sizes = f"from {used_bytes / 1e6:.1f} to {machine.space()[0] / 1e6:.1f} MB"
        self._journal.note(
            f"{machine} went {sizes}, {time.monotonic() - began:.0f} s after the moves"
        )

    def _harms_while_full(self, victim: Machine, asked: Machine) -> list[str]:
        """Watch the reports about a full disk, and upload files meanwhile. Return the first violation."""
        end = time.monotonic() + _FULL_S
        while time.monotonic() < end:
            self._fill(victim)  # A collection may have freed some blocks.
            if harms := harm.hidden_full_disk(str(victim), self._observer.ipfs_states(victim)):
                return harms
            try:
                self._workload.upload(plain_file(self._dice, _FILE_BYTES // 10, 2), asked)
            except Failed as error:
                return [f"an upload failed although four members have room: {error}"]
            self._observer.sleep(2)
        return []

    def _need_safe(self, situation: str) -> None:
        def doubts() -> list[str]:
            views = self._observer.views().items()
            return [f"{m} says: {view['reason']}" for m, view in views if view["verdict"] != "safe"]

        self._need(doubts)
        self._judge_verdict(situation, _COUNT_S)

    def _judge_verdict(self, situation: str, within_s: float, *, for_s: float = 0) -> None:
        self._report(self._observer.wait(self._observer.false_claims, within_s, for_s=for_s))
        view, *_ = self._observer.views().values()
        self._journal.note(f"with {situation}: {', '.join(f'{k} {view.get(k)}' for k in _CLAIMS)}")

    def _report(self, harms: list[str]) -> None:
        for text in harms:
            self.harms.append(f"{self._name}: {text}")
            self._journal.write("harm", self.harms[-1])
