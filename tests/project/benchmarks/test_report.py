"""Tables, and their places in the documentation."""

from __future__ import annotations

import re

import pytest

from benchmarks.__main__ import PARTS
from benchmarks.pages import DETAILS_PAGE, MANUAL_PAGE, MANUAL_ROWS, RESULTS_PAGE
from benchmarks.plan import PROJECT
from benchmarks.report import (
    number,
    replace_section,
    result_tables,
    section_rows,
    split_table,
    text_tables,
)
from benchmarks.results import Goal, Metric, Results


def test_table_shows_median_spread_ratio_and_verdict() -> None:
    metric, results = Metric("load", "pins/s", (Goal(">=", 2, "Go"),)), Results()
    for value in (100, 200, 800):
        results.add(metric, "Python", 1.5 * value)
        results.add(metric, "Go", value)

    assert [
        "Measurement   Of      Median   Min-max  Ratio  Goal   Met",
        "load, pins/s  Python     300  150-1200",
        "              Go         200   100-800  1.50x  >= 2x  NO",
    ] == text_tables(results).splitlines()


def test_steps_are_shown_beside_go_with_their_failures_and_worst_details() -> None:
    results, goals = Results(), (Goal("<=", 0.5, "Go"),)
    listing, joining = Metric("list", "s", goals), Metric("join", "s", goals)
    errors = Metric("errors", "s", (Goal("<=", 0.1, "Go's search"),))
    for metric, series, value in [
        *[(listing, "Python", 2), (listing, "Go", 8), (joining, "Python", 1), (joining, "Go", 4)],
        *[(errors, "Python", 3), (errors, "Go", 1), (errors, "Go's search", 60)],
        *[(Metric("list", "elections", is_detail=True), "Python", count) for count in (0, 2, 0)],
    ]:
        results.add(metric, series, value)
    results.fail(joining, "Python", "no answer in the second round")

    assert [
        "Measurement  Go  Python   Ratio  Goal                 Met",
        "list, s       8       2  0.250x  <= 0.5x              yes",
        "join, s       4  failed          <= 0.5x              NO",
        "errors, s     1       3  0.050x  <= 0.1x Go's search  yes",
        "",
        "During  Of      elections",
        "list    Python          2",
    ] == text_tables(results, beside="Go").splitlines()


def test_steps_show_their_ranges_a_baseline_and_where_go_is_stuck() -> None:
    metric, results = Metric("pin", "s", (Goal("<=", 2, "Empty"),)), Results()
    for value in (1, 2, 6):
        results.add(metric, "Empty", value)
        results.add(metric, "Python", 2 * value)
    results.stuck.add((metric, "Go"))

    assert [
        "Measurement     Go    Empty    Python  Ratio  Goal         Met",
        "pin, s       stuck  2 (1-6)  4 (2-12)     2x  <= 2x Empty  yes",
    ] == text_tables(results, beside="Go", baseline="Empty").splitlines()


def test_numbers_in_tables_have_no_exponent() -> None:
    values = (0, 0.0123, 0.5, 12.34, 99.99, 1234567.8)

    assert ["0", "0.012", "0.500", "12.3", "100", "1234568"] == list(map(number, values))


def test_section_without_an_end_marker_is_not_replaced() -> None:
    with pytest.raises(ValueError, match="/bench:raft"):
        replace_section("<!-- bench:raft --> text", "raft", "table")


def test_page_of_detailed_results_has_markers_for_every_part() -> None:
    document = (PROJECT / RESULTS_PAGE).read_text()
    for part in PARTS:
        assert "new table" in replace_section(document, part.name, "new table")


def test_page_of_the_benchmarks_has_markers_for_every_part_with_steps() -> None:
    document = (PROJECT / DETAILS_PAGE).read_text()
    for part in (part for part in PARTS if part.beside):
        assert "new table" in replace_section(document, part.name, "new table")


@pytest.mark.parametrize("part", MANUAL_ROWS)
def test_table_of_the_manual_begins_with_the_columns_that_the_readme_copies(part) -> None:
    header = section_rows((PROJECT / MANUAL_PAGE).read_text(), part)["Measurement"]

    assert header[:2] in (["Python", "Go"], ["Python", "ipfs-cluster-ctl"])


def test_further_series_gets_the_last_column_of_the_manual() -> None:
    results = Results()
    for load, series in (("pins", ("Python", "Go")), ("uploads", ("Python", "Go", "Managed"))):
        for value, name in enumerate(series, 1):
            results.add(Metric(load, "s"), name, value)

    figures, _, _ = split_table(result_tables(results, "Go", "Managed")[0], re.compile(r".*"))

    assert [
        ["Measurement", "Python", "Go", "Ratio to Go", "Managed"],
        ["pins, s", "1", "2", "0.500x", ""],
        ["uploads, s", "1", "2", "0.500x", "3"],
    ] == figures.lines
