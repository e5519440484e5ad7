"""Formats results as text and Markdown."""

import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from benchmarks.results import OURS, Metric, Results, Row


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


def is_rate(title: str) -> bool:
    """Return whether the unit at the end of ``title`` is a rate, of which more is better."""
    return title.endswith("/s")


def text_tables(results: Results, beside: str = "") -> str:
    """Format ``results`` for a terminal. ``beside`` is the field of ``Part``."""
    metrics = [metric for metric in results.values if not metric.is_detail]
    figures = side_by_side(results, metrics, beside) if beside else by_series(results, metrics)
    return "\n\n".join(_text(table) for table in (figures, details(results)) if table.lines[1:])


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
    return "\n".join(
        "  ".join(map(format, line, formats, strict=False)).rstrip() for line in table.lines
    )


def markdown(table: Table) -> str:
    header, *lines = table.lines
    rule = ["---" if side == "<" else "---:" for side in table.alignment]
    return "\n".join(f"| {' | '.join(line)} |" for line in [header, rule, *lines])


def _range(row: Row) -> str:
    return f"{number(min(row.values))}-{number(max(row.values))}" if len(row.values) > 1 else ""


def side_by_side(results: Results, metrics: Iterable[Metric], beside: str = "") -> Table:
    """Return a line for each metric, and a column for each series. Ours and ``beside`` come first."""
    summary, lines = results.summary(), []
    for metric in metrics:
        cells = {"Measurement": str(metric)}
        for row in summary[metric]:
            cells[row.series] = f"{number(row.median)} ({_range(row)})".removesuffix(" ()")
            if row.ratio is not None and (metric, OURS) not in results.failures:
                cells[f"Ratio to {row.series}"] = f"{number(row.ratio)}x"
        cells |= {series: word for (m, series), word in results.excused.items() if m == metric}
        cells |= {series: "failed" for failed, series in results.failures if failed == metric}
        lines.append(cells)
    first = ["Measurement", OURS, *([beside, f"Ratio to {beside}"] if beside else [])]
    columns = list(dict.fromkeys([*first, *(column for cells in lines for column in cells)]))
    rows = [[cells.get(column, "") for column in columns] for cells in lines]
    return Table("<".ljust(len(columns), ">"), [columns, *rows])


def by_series(results: Results, metrics: Iterable[Metric]) -> Table:
    """Return a line for each series of each metric."""
    summary = results.summary()
    lines = [
        [
            str(metric) if row is summary[metric][0] else "",
            row.series,
            number(row.median),
            _range(row),
            "" if row.ratio is None else f"{number(row.ratio)}x",
        ]
        for metric in metrics
        for row in summary[metric]
    ]
    return Table("<<>>>", [["Measurement", "Of", "Median", "Min-max", "Ratio"], *lines])


def details(results: Results) -> Table:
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
