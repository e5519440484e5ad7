import os
import subprocess
import sys
from collections import Counter

import pytest

from tests.simulation.core.cover import COVER, TIMES, find_cover
from tests.simulation.core.many import Task, fresh_tasks, run_many
from tests.simulation.core.marks import MARKS, missed
from tests.simulation.core.seeds import STEPS, replay_command, run_seed, run_seeds
from tests.simulation.core.violation import Violation
from tests.support.long_cases import first_in_ci
from tests.support.paths import PROJECT

_CHUNK = 20
_FIRSTS = range(0, 1000, _CHUNK)
"""Fixed seeds, so that a new failure is caused by the commit. ``make simulate HOURS=n`` runs new seeds."""


@pytest.mark.parametrize("first", first_in_ci(1, _FIRSTS))
def test_no_seed_breaks_a_rule(first: int) -> None:
    total = run_seeds(range(first, first + _CHUNK))

    stories = [f"{o.violation}\n  {replay_command(o.seed)}" for o in total.violations]
    assert stories == []
    assert total.steps + STEPS * total.marks["Go's own fault"] >= _CHUNK * STEPS


def test_a_few_seeds_reach_what_seldom_happens() -> None:
    """A mark that no seed sets stands for a fault that was never tested."""
    marks: Counter[str] = Counter()
    for seed in COVER:
        marks += run_seed(seed).marks

    find_others = (
        "python -m tests.simulation.core --seeds 0-999 --cover, for tests/simulation/core/cover.py"
    )
    assert missed(marks) == [], f"no seed of COVER reaches these; find others: {find_others}"


def test_a_cover_has_each_mark_several_times_where_it_can() -> None:
    rare, frequent = sorted(MARKS)[:2]
    reached = {seed: Counter([frequent]) for seed in range(9)}
    reached[7] = Counter([rare, frequent])

    cover = find_cover(reached)

    assert (7 in cover, TIMES) == (True, len(cover))


def test_several_processes_run_each_seed_once_and_bring_violations_home() -> None:
    ended = dict(run_many([Task(seed, 50) for seed in range(6)], jobs=2))

    assert sorted(ended, key=lambda task: task.seed) == [Task(seed, 50) for seed in range(6)]
    assert [ended[task].steps for task in sorted(ended, key=lambda task: task.seed)] == [
        run_seed(seed, 50).steps for seed in range(6)
    ]


def test_a_violation_is_the_same_in_another_process() -> None:
    violation = Violation("election safety", "two lead")
    kind, arguments = violation.__reduce__()

    twin = kind(*arguments)

    assert (violation.checker, str(violation)) == (twin.checker, str(twin))


def test_one_fresh_seed_in_ten_is_long() -> None:
    tasks = fresh_tasks(5, until=float("inf"))

    lengths = [next(tasks).steps for _ in range(20)]

    assert lengths == ([STEPS] * 9 + [100_000]) * 2


def test_a_seed_tells_the_same_story_whatever_the_hash_seed() -> None:
    stories = []
    for hash_seed in ("1", "2"):
        environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
        done = subprocess.run(
            [sys.executable, "-m", "tests.simulation.core", "--seed", "5", "--trace"],
            capture_output=True,
            check=True,
            cwd=PROJECT,
            env=environment,
        )
        stories.append([line for line in done.stdout.splitlines() if b"a second" not in line])

    assert stories[0] == stories[1]
    assert len(stories[0]) > STEPS // 2
