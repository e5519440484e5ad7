"""Medians and ratios, and the figures of a load."""

import pytest

from benchmarks.plan import Plan
from benchmarks.results import Metric, Results, Row
from tests.support.processes.python_peer.load_meter import LoadMeter


def rows_of(**series: list[float]) -> list[Row]:
    metric, results = Metric("load", "commits/s"), Results()
    for name, values in series.items():
        for value in values:
            results.add(metric, name, value)
    return results.summary()[metric]


def test_ratio_is_our_median_divided_by_theirs() -> None:
    ours, theirs = rows_of(Go=[10, 1, 11], Python=[900, 19, 20])

    assert (20, None) == (ours.median, ours.ratio)
    assert (10, 2) == (theirs.median, theirs.ratio)


@pytest.mark.parametrize("series", [{"Go": [1]}, {"Python": [1], "Go": [0]}])
def test_no_ratio_without_our_figure_or_to_zero(series) -> None:
    assert rows_of(**series)[-1].ratio is None


def test_contenders_run_in_alternating_order() -> None:
    assert "abccbaabc" == "".join(Plan().turns("abc"))


def test_throughput_counts_operations_that_finish_in_the_measured_time() -> None:
    meter = LoadMeter(warm_up_s=1, seconds=2)
    for began, finished in [(-1, -0.5), (-0.5, 1), (1, 1.5), (1.5, 9.5)]:
        meter.record(meter.start + began, meter.start + finished)

    expected = {"commits": 4, "commits_per_s": 1, "p50_us": 1.5e6, "p99_us": 1.5e6, "max_us": 8e6}
    assert pytest.approx(expected) == meter.figures()
