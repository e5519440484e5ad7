"""Tables, and their places in the documentation."""

import pytest

from benchmarks.__main__ import PARTS
from benchmarks.pages import DETAILS_PAGE, MANUAL_PAGE, MANUAL_ROWS, RESULTS_PAGE
from benchmarks.plan import PROJECT
from benchmarks.report import (
    number,
    replace_section,
    section_rows,
    side_by_side,
    text_tables,
)
from benchmarks.results import Metric, Results


def test_table_shows_median_spread_and_ratio() -> None:
    metric, results = Metric("load", "pins/s"), Results()
    for value in (100, 200, 800):
        results.add(metric, "Python", 1.5 * value)
        results.add(metric, "Go", value)

    assert [
        "Measurement   Of      Median   Min-max  Ratio",
        "load, pins/s  Python     300  150-1200",
        "              Go         200   100-800  1.50x",
    ] == text_tables(results).splitlines()


def test_steps_are_shown_beside_go_with_their_failures_and_worst_details() -> None:
    results, listing, joining = Results(), Metric("list", "s"), Metric("join", "s")
    for metric, series, value in [
        *[(listing, "Python", 2), (listing, "Go", 8), (joining, "Python", 1), (joining, "Go", 4)],
        *[(Metric("list", "elections", is_detail=True), "Python", count) for count in (0, 2, 0)],
    ]:
        results.add(metric, series, value)
    results.fail(joining, "Python", "no answer in the second round")

    assert [
        "Measurement  Python  Go  Ratio to Go",
        "list, s           2   8       0.250x",
        "join, s      failed   4",
        "",
        "During  Of      elections",
        "list    Python          2",
    ] == text_tables(results, beside="Go").splitlines()


def test_steps_show_their_ranges_a_baseline_and_where_go_is_stuck() -> None:
    metric, results = Metric("pin", "s"), Results()
    for value in (1, 2, 6):
        results.add(metric, "Empty", value)
        results.add(metric, "Python", 2 * value)
    results.stuck.add((metric, "Go"))

    assert [
        "Measurement    Python     Go  Ratio to Go    Empty  Ratio to Empty",
        "pin, s       4 (2-12)  stuck               2 (1-6)              2x",
    ] == text_tables(results, beside="Go").splitlines()


def test_numbers_in_tables_have_no_exponent() -> None:
    values = (0, 0.0123, 0.5, 12.34, 99.99, 1234567.8)

    assert ["0", "0.012", "0.500", "12.3", "100", "1234568"] == list(map(number, values))


def test_section_without_an_end_marker_is_not_replaced() -> None:
    with pytest.raises(ValueError, match="/bench:raft"):
        replace_section("<!-- bench:raft --> text", "raft", "table")


@pytest.mark.parametrize("part", PARTS, ids=lambda part: part.name)
def test_pages_have_markers_for_the_tables_and_the_chart_of_each_part(part) -> None:
    is_all_in_manual = part.beside and MANUAL_ROWS.get(part.name) == ".*"
    has_details = part.beside and part.name not in {"background", "tenfold-backlog"}
    needs = {
        MANUAL_PAGE: part.name in MANUAL_ROWS,
        RESULTS_PAGE: not is_all_in_manual,
        DETAILS_PAGE: has_details,
    }

    for page in filter(needs.get, needs):
        assert "new table" in replace_section((PROJECT / page).read_text(), part.name, "new table")


@pytest.mark.parametrize("part", MANUAL_ROWS)
def test_comparison_in_the_manual_begins_with_the_columns_that_the_readme_copies(part) -> None:
    header = section_rows((PROJECT / MANUAL_PAGE).read_text(), part)["Measurement"]

    assert len(header) == 1 or header[:2] in (["Python", "Go"], ["Python", "ipfs-cluster-ctl"])


def test_further_series_gets_the_last_columns() -> None:
    results = Results()
    for load, series in (("pins", ("Python", "Go")), ("uploads", ("Third", "Go", "Python"))):
        for value, name in enumerate(series, 1):
            results.add(Metric(load, "s"), name, value)

    assert [
        ["Measurement", "Python", "Go", "Ratio to Go", "Third", "Ratio to Third"],
        ["pins, s", "1", "2", "0.500x", "", ""],
        ["uploads, s", "3", "2", "1.50x", "1", "3x"],
    ] == side_by_side(results, results.values, "Go").lines
