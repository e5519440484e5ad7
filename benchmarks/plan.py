"""What a run measures: its parts, sizes, and the order of the contenders."""

import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from benchmarks.results import Results

PROJECT: Final = Path(__file__).resolve().parents[1]
CACHE: Final = PROJECT / ".cache"


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The settings of a run. The defaults are those of a full run."""

    rounds: int = 3
    seconds: float = 2.0
    """The measured time of each load."""
    pins: int = 1_000_000
    content_percent: int = 100
    """The size of the loads on real Kubos."""
    missed_entries: int = 50_000
    round_trips_ms: Sequence[int] = (5, 50, 200)
    wide_in_flight: Sequence[int] = (64, 4096)
    only: str = ""
    """Selects the contenders whose names begin with this text."""
    steps: Sequence[str] = ()
    """Selects some of ``Part.steps``."""
    in_flight: Sequence[int] = ()
    """Replaces the usual numbers of clients."""
    limits: bool = False
    """Adds Go's in-memory store, and PySyncObj with its default settings."""
    private_network: bool = False
    """Gives plain Raft peers a cluster secret. Daemons always have one."""
    output: Path = field(default=CACHE / "bench", compare=False)
    """The folder for results and charts."""

    @property
    def warm_up_s(self) -> float:
        return self.seconds / 4

    def size(self, usual: int) -> int:
        """Return the size of a load at ``content_percent``."""
        return max(1, usual * self.content_percent // 100)

    def has_step(self, step: str) -> bool:
        return not self.steps or step in self.steps

    def selected[T](self, *contenders: T) -> list[T]:
        """Return the contenders that ``only`` selects."""
        return [each for each in contenders if str(each).lower().startswith(self.only.lower())]

    def turns[T](self, contenders: Sequence[T]) -> Iterator[T]:
        """Yield each contender once per round, and show the progress on a terminal.

        Every second round has the reverse order, so that no contender always runs first.
        """
        for number in range(self.rounds):
            for contender in reversed(contenders) if number % 2 else contenders:
                _show(f"round {number + 1} of {self.rounds}: {contender}")
                yield contender
        _show("")


QUICK: Final = Plan(
    rounds=1,
    seconds=0.4,
    pins=10_000,
    content_percent=10,
    missed_entries=5_000,
    round_trips_ms=(5,),
    wide_in_flight=(64,),
)


@dataclass(frozen=True, slots=True)
class Part:
    """Measurements that share a section of the documentation."""

    name: str
    title: str
    """May contain fields of the plan, such as ``{plan.pins}``."""
    measure: Callable[[Plan, Results], None]
    beside: str = ""
    """If set, the table has a column for each series, with this one next to ours, and there is no chart."""
    steps: Sequence[str] = ()
    """The names of the steps that can be selected."""
    is_optional: bool = False
    """Whether the part runs only if the command line names it."""


class LeftOut(Exception):
    """A part cannot run on this machine. The message says why."""


@contextmanager
def scratch_folder() -> Iterator[Path]:
    """Create a temporary folder on the project's disk. /tmp may be in memory."""
    CACHE.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="bench-", dir=CACHE) as folder:
        yield Path(folder)


def _show(progress: str) -> None:
    if sys.stderr.isatty():
        print(f"\x1b[K{progress}", end="\r", file=sys.stderr, flush=True)
