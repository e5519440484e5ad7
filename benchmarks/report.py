"""Formats results as text and Markdown."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from benchmarks.results import OURS, Metric, Results, Row

_VERDICTS: Final = {True: "yes", False: "NO", None: ""}
_BY_SERIES: Final = ("Measurement", "Of", "Median", "Min-max", "Ratio", "Goal", "Met")
"""The header of a table that has a line for each series of a measurement."""


class Table(NamedTuple):
    """The formatted cells of a table."""

    alignment: str
    """Has ``<`` or ``>`` for each column."""
    lines: Sequence[Sequence[str]]
    """The first line is the header."""


def number(value: float) -> str:
    """Format ``value`` with three significant digits, or as a whole number if it has more."""
    if abs(value) >= 99.95 or value == int(value):
        return f"{value:.0f}"
    return f"{value:#.3g}" if abs(value) >= 0.1 else f"{value:.{3 if abs(value) >= 0.01 else 5}f}"


def text_tables(
    results: Results, beside: str = "", baseline: str = "", *, has_goals: bool = True
) -> str:
    """Format ``results`` for a terminal. The other arguments are the fields of ``Part``."""
    return "\n\n".join(map(_text, result_tables(results, beside, baseline, has_goals=has_goals)))


def split_table(table: Table, titles: re.Pattern[str]) -> tuple[Table, Table, Table]:
    """Return the figures of the measurements that match ``titles``, their goals, and the rest."""
    header, *lines = table.lines
    figures: dict[str, dict[str, str]] = {}
    goals, rest, title = [("Measurement", "Goal", "Met")], [header], ""
    for line in lines:
        title = line[0] or title
        if not titles.fullmatch(title):
            rest.append(line)
            continue
        cells = figures.setdefault(title, {})
        if header == _BY_SERIES:
            _, series, median, spread, ratio, goal, verdict = line
            further = []
            cells[series] = f"{median} ({spread})".removesuffix(" ()")
        else:
            cells_with_goal = line if "Goal" in header else [*line, "", ""]
            _, theirs, *further, ours, ratio, goal, verdict = cells_with_goal
            series = header[1]
            cells |= {OURS: ours, series: theirs}
        if ratio:
            cells[f"Ratio to {series}"] = ratio
        cells |= {name: cell for name, cell in zip(header[2:], further, strict=False) if cell}
        if goal:
            goals.append((title, f"{goal} {series}" if goal.endswith("x") else goal, verdict))
    columns = list(dict.fromkeys(column for cells in figures.values() for column in cells))
    rows = [[title, *(cells.get(c, "") for c in columns)] for title, cells in figures.items()]
    selected = Table("<" + ">" * len(columns), [["Measurement", *columns], *rows])
    return selected, Table("<<<", goals), Table(table.alignment, rest)


def replace_section(document: str, part: str, text: str) -> str:
    """Return ``document`` with ``text`` between the marker comments of ``part``."""
    before, _, after = _partition(document, part)
    return f"{before}\n\n{text}\n\n{after}"


def section_rows(document: str, part: str) -> dict[str, list[str]]:
    """Return the rows of the table between the marker comments of ``part``, by their first cell."""
    _, section, _ = _partition(document, part)
    rows = (line.split(" | ") for line in re.findall(r"(?m)^\| (.*) \|$", section))
    return {title: cells for title, *cells in rows}


def _partition(document: str, part: str) -> tuple[str, str, str]:
    begin, end = f"<!-- bench:{part} -->", f"<!-- /bench:{part} -->"
    before, _, rest = document.partition(begin)
    section, found, after = rest.partition(end)
    if not found:
        raise ValueError(f"the document has no place for the table; add {begin} and {end}")
    return before + begin, section, end + after


def _text(table: Table) -> str:
    widths = [max(map(len, column)) for column in zip(*table.lines, strict=True)]
    formats = [f"{side}{width}" for side, width in zip(table.alignment, widths, strict=True)]
    return "\n".join("  ".join(map(format, line, formats)).rstrip() for line in table.lines)


def markdown(table: Table) -> str:
    header, *lines = table.lines
    rule = ["---" if side == "<" else "---:" for side in table.alignment]
    return "\n".join(f"| {' | '.join(line)} |" for line in [header, rule, *lines])


def result_tables(
    results: Results, beside: str, baseline: str, *, has_goals: bool = True
) -> list[Table]:
    """Return the table of the results. With ``beside``, the details of steps may follow."""
    if not beside:
        return [Table("<<>>><<", [_BY_SERIES, *_cells(results)])]
    others = [beside, baseline] if baseline else [beside]
    lines = [
        _side_by_side(metric, rows, others, results)
        for metric, rows in results.summary().items()
        if not metric.is_detail
    ]
    titles = ("Measurement", *others, OURS, "Ratio", "Goal", "Met")
    details = [_details(results)] if any(metric.is_detail for metric in results.values) else []
    table = Table(f"<{'>' * len(others)}>><<", [titles, *lines])
    return [table if has_goals else _without_goals(table), *details]


def _without_goals(table: Table) -> Table:
    end = table.lines[0].index("Goal")
    return Table(table.alignment[:end], [line[:end] for line in table.lines])


def _range(row: Row) -> str:
    return f"{number(min(row.values))}-{number(max(row.values))}" if len(row.values) > 1 else ""


def _side_by_side(
    metric: Metric, rows: list[Row], others: Sequence[str], results: Results
) -> list[str]:
    """Return a line with a cell for each of ``others``. A ratio without a goal is to the first."""
    beside = others[0]
    medians = {r.series: f"{number(r.median)} ({_range(r)})".removesuffix(" ()") for r in rows}
    medians |= {series: "stuck" for stuck, series in results.stuck if stuck == metric}
    medians |= {series: "failed" for failed, series in results.failures if failed == metric}
    goal = next(iter(metric.goals), None)
    against = (goal and goal.against) or beside
    ratio = next((row.ratio for row in rows if row.series == against), None)
    is_met = next((row.is_met for row in rows if row.goal), None)
    if (metric, OURS) in results.failures:
        ratio, is_met = None, False
    return [
        str(metric),
        *(medians.get(series, "") for series in (*others, OURS)),
        "" if ratio is None else f"{number(ratio)}x",
        str(goal or "") + ("" if against == beside else f" {against}"),
        _VERDICTS[is_met],
    ]


def _details(results: Results) -> Table:
    """Return a line for each step and series, with the worst value of the rounds."""
    steps: dict[str, dict[str, dict[str, str]]] = {}
    for metric, values in results.values.items():
        for series in values if metric.is_detail else ():
            cells = steps.setdefault(metric.name, {}).setdefault(series, {})
            cells[metric.unit] = number(max(values[series]))
    units = list(dict.fromkeys(metric.unit for metric in results.values if metric.is_detail))
    lines = [
        [step, series, *(cells.get(unit, "") for unit in units)]
        for step, by_series in steps.items()
        for series, cells in by_series.items()
    ]
    return Table("<<" + ">" * len(units), [["During", "Of", *units], *lines])


def _cells(results: Results) -> Iterator[tuple[str, ...]]:
    for metric, rows in results.summary().items():
        for row in rows:
            yield (
                str(metric) if row is rows[0] else "",
                row.series,
                number(row.median),
                _range(row),
                "" if row.ratio is None else f"{number(row.ratio)}x",
                str(row.goal or ""),
                _VERDICTS[row.is_met],
            )
