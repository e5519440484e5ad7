"""The scripted parts of a hard run. No client and no random fault runs meanwhile.

Under random faults, nearly any placement, verdict and amount of work has an excuse. So each scene makes
one known change, and these rules hold:

1. A scene that cannot reach its situation fails the run, because its check would be empty.
2. A scene takes its fault back, and the next one is played whatever the result was.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from tests.content_chaos import harm
from tests.content_chaos.dags import neighbours
from tests.content_chaos.disks import (
    UNREADABLE,
    damage,
    delete_if_unreadable,
    flip_in_tables,
    stop_compactions,
)
from tests.content_chaos.journal import Journal
from tests.content_chaos.machines import Failed, Machine, Machines
from tests.content_chaos.nemesis import OUTAGE, Nemesis
from tests.content_chaos.observer import Check, Observer
from tests.content_chaos.plan import Plan
from tests.content_chaos.sites import OFFSITE
from tests.content_chaos.workload import Workload

_COUNT_S: Final = 15.0
"""A change is in the verdict of each member after this time."""
_STEADY_S: Final = 6.0
"""Longer than the pause between two counts."""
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
        for scene in (
            self._outage,
            self._rest,
            self._hopeless_pins,
            self._unreadable_copy,
            self._unreadable_only_copy,
            self._rotten_pebble,
        ):
            self.play(scene)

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
        self._need(self._absent_machines)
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
        self._need(self._absent_machines)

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

    @contextmanager
    def _probe(self, situation: str, *holders: Machine) -> Iterator[tuple[bytes, bytes, bytes]]:
        """Pin a new DAG, and wait for the verdict "safe". Yield its root, a leaf, and the leaf's data."""
        dag = neighbours(self._dice)
        leaf, ids = dag.links[dag.root][1], {machine.peer_id for machine in holders}
        try:
            self._need(lambda: self._pins.pin(dag, *holders))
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

    def _absent_machines(self) -> list[str]:
        self._nemesis.end_due_faults()
        return [f"{machine} is down" for machine in self._machines.all if not machine.is_up]

    def _need(self, check: Check) -> None:
        if problems := self._observer.wait(check, self._plan.settle_s):
            raise Failed(problems[0])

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
