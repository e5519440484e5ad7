"""Medians, ratios and goals, and the figures of a load."""

from __future__ import annotations

import pytest

from benchmarks.plan import Plan
from benchmarks.results import Goal, Metric, Results, Row
from tests.support.processes.python_peer.load_meter import LoadMeter


def rows_of(goal: Goal, **series: list[float]) -> list[Row]:
    metric, results = Metric("load", "commits/s", (goal,)), Results()
    for name, values in series.items():
        for value in values:
            results.add(metric, name, value)
    return results.summary()[metric]


@pytest.mark.parametrize(
    ("relation", "bound", "is_met"),
    [(">=", 2, True), (">=", 2.1, False), ("<=", 2, True), ("<=", 1.9, False)],
)
def test_goal_judges_our_median_divided_by_theirs(relation, bound, is_met) -> None:
    ours, theirs = rows_of(Goal(relation, bound, "Go"), Go=[10, 1, 11], Python=[900, 19, 20])

    assert (20, None, None) == (ours.median, ours.ratio, ours.is_met)
    assert (10, 2, is_met) == (theirs.median, theirs.ratio, theirs.is_met)


def test_one_bad_round_misses_only_a_goal_for_every_round() -> None:
    assert rows_of(Goal("<=", 0), Python=[0, 1, 0])[0].is_met is True
    assert rows_of(Goal("<=", 0, in_every_round=True), Python=[0, 1, 0])[0].is_met is False


@pytest.mark.parametrize("series", [{"Go": [1]}, {"Python": [1], "Go": [0]}])
def test_goal_without_a_ratio_is_not_judged(series) -> None:
    assert rows_of(Goal(">=", 1, "Go"), **series)[-1].is_met is None


def test_contenders_run_in_alternating_order() -> None:
    assert "abccbaabc" == "".join(Plan().turns("abc"))


def test_throughput_counts_operations_that_finish_in_the_measured_time() -> None:
    meter = LoadMeter(warm_up_s=1, seconds=2)
    for began, finished in [(-1, -0.5), (-0.5, 1), (1, 1.5), (1.5, 9.5)]:
        meter.record(meter.start + began, meter.start + finished)

    expected = {"commits": 4, "commits_per_s": 1, "p50_us": 1.5e6, "p99_us": 1.5e6, "max_us": 8e6}
    assert pytest.approx(expected) == meter.figures()
