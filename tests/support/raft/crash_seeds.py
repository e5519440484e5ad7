"""Random workloads for crash tests. Each seed defines a workload, and all its crash images are checked.

Even seeds test log and vote (``crash_world``), odd ones log and snapshots (``snapshot_world``). The
steps are appends of all sizes, truncations, votes, compactions, snapshots that are taken or
installed, writes on a full disk, and restarts.
"""

import random
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from tests.support.raft.crash_world import CrashWorld, Violation
from tests.support.raft.snapshot_world import TERM, SnapshotWorld

STEPS = 10
"""Steps of one seed. Crash images are checked at every moment of each step."""
_LARGE = 30
"""Entries of an append that exceeds a segment."""
_MOST_OF_A_MOMENT = 200
"""Maximum number of images that are checked per moment.

If there are more, a random selection is checked. Otherwise, most images would belong to the few
moments that have thousands of them.
"""


@dataclass(slots=True)
class Checked:
    """The number of checked images and seeds, and the errors found."""

    images: int = 0
    seeds: int = 0
    lost: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        return f"crash images: {self.images} checked, {len(self.lost)} lost"


def run_seed(seed: int) -> int:
    """Run one seed, and return the number of checked images.

    Raises:
        Violation: an image lost durable data, contained unknown data, or was refused.

    """
    dice = random.Random(seed)
    return _log_and_vote(seed, dice) if seed % 2 == 0 else _snapshots(seed, dice)


def run_until(images: int, seeds: Iterable[int]) -> Checked:
    """Run ``seeds`` until ``images`` images are checked or one of them has lost data."""
    checked = Checked()
    for seed in seeds:
        if checked.images >= images or checked.lost:
            break
        checked.seeds += 1
        try:
            checked.images += run_seed(seed)
        except Violation as violation:
            checked.lost.append(f"seed {seed}: {violation}")
    return checked


def _count(dice: random.Random) -> int:
    return _LARGE if dice.random() < 0.07 else dice.randint(1, 6)


def _log_and_vote(seed: int, dice: random.Random) -> int:
    world = CrashWorld(seed=seed, most_images=_MOST_OF_A_MOMENT)
    term = 1

    def append() -> None:
        world.append(_count(dice), term)

    def truncate() -> None:
        last = len(world.durable.log)
        # Keep one entry, because the model does not contain the first index of an empty log.
        if last > world.removed_upto + 1:
            first = dice.randint(world.removed_upto + 2, last)
            world.append(dice.randint(0, 3), term, truncate_from=first)

    def vote() -> None:
        current = world.durable.state.term
        world.vote(current + dice.randint(0, 1), dice.choice((None, "12D3KooWRival")))

    def compact() -> None:
        last = len(world.durable.log)
        if last > world.removed_upto + 1:
            world.remove_prefix(dice.randint(world.removed_upto + 1, last - 1))

    def no_space() -> None:
        world.fs.full_writes = {world.fs.writes + 1}
        world.fs.partial_bytes = dice.randint(0, 200)
        world.append(dice.randint(1, 4), term)
        world.append(1, term)

    steps: tuple[Callable[[], None], ...] = (
        *(append, append, append, truncate, truncate),
        *(vote, compact, no_space, world.restart),
    )
    for _ in range(STEPS):
        term = max(term, dice.randint(term, term + 1))
        dice.choice(steps)()
    return world.images


def _snapshots(seed: int, dice: random.Random) -> int:
    world = SnapshotWorld(retain=dice.randint(1, 3), seed=seed, most_images=_MOST_OF_A_MOMENT)

    def term() -> int:
        newest = world.durable.log[-1].term if world.durable.log else world.durable.term
        return min(TERM, max(1, newest) + (dice.random() < 0.3))

    def append() -> None:
        world.append(_count(dice), term())

    def take() -> None:
        durable = world.durable
        if durable.log:
            world.take(dice.randint(durable.index + 1, durable.last), _state(dice))

    def install() -> None:
        durable = world.durable
        index = dice.randint(durable.index + 1, durable.last + 5)
        world.install(index, term(), _state(dice))

    def no_space() -> None:
        if not world.durable.log:
            return
        world.fs.full_writes = {world.fs.writes + dice.randint(1, 3)}
        world.fs.partial_bytes = dice.randint(0, 40)
        world.take(world.durable.last, _state(dice))
        # Sync the removal of the snapshot. While it is pending, each later step has twice as many images.
        world.fs.full_writes = set()
        world.fs.sync_directory("/raft/snapshots")

    steps: tuple[Callable[[], None], ...] = (
        *(append, append, append, take, take, install),
        *(world.compact, no_space, world.restart),
    )
    for _ in range(STEPS):
        dice.choice(steps)()
    return world.images


def _state(dice: random.Random) -> bytes:
    return dice.randbytes(dice.randint(0, 3))
