"""Formats results as text and Markdown."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from benchmarks.results import OURS, Metric, Results, Row

_VERDICTS: Final = {True: "yes", False: "NO", None: ""}


class _Table(NamedTuple):
    alignment: str
    """Has ``<`` or ``>`` for each column."""
    lines: Sequence[Sequence[str]]
    """The first line is the header."""


def number(value: float) -> str:
    """Format ``value`` with three significant digits, or as a whole number if it has more."""
    if abs(value) >= 99.95 or value == int(value):
        return f"{value:.0f}"
    return f"{value:#.3g}" if abs(value) >= 0.1 else f"{value:.{3 if abs(value) >= 0.01 else 5}f}"


def text_tables(results: Results, beside: str = "", baseline: str = "") -> str:
    """Format ``results`` for a terminal. ``beside`` and ``baseline`` are those of ``Part``."""
    return "\n\n".join(map(_text, _tables(results, beside, baseline)))


def markdown_tables(results: Results, beside: str = "", baseline: str = "") -> list[str]:
    """Return the table of the results. With ``beside``, the details of steps may follow."""
    return [_markdown(table) for table in _tables(results, beside, baseline)]


def headline_table(results: Results, beside: str, names: Sequence[str]) -> str:
    """Return the short table of the README, for the metrics with these ``names``."""
    lines = [["Measurement", "This project", beside, "Ratio"]]
    for metric, rows in results.summary().items():
        if metric.name in names and not metric.is_detail:
            title, theirs, ours, ratio, *_ = _side_by_side(metric, rows, [beside], results)
            lines.append([title, ours, theirs, ratio])
    return _markdown(_Table("<>>>", lines))


def replace_section(document: str, part: str, text: str) -> str:
    """Return ``document`` with ``text`` between the marker comments of ``part``."""
    begin, end = f"<!-- bench:{part} -->", f"<!-- /bench:{part} -->"
    before, _, rest = document.partition(begin)
    _, found, after = rest.partition(end)
    if not found:
        raise ValueError(f"the document has no place for the table; add {begin} and {end}")
    return f"{before}{begin}\n\n{text}\n\n{end}{after}"


def _text(table: _Table) -> str:
    widths = [max(map(len, column)) for column in zip(*table.lines, strict=True)]
    formats = [f"{side}{width}" for side, width in zip(table.alignment, widths, strict=True)]
    return "\n".join("  ".join(map(format, line, formats)).rstrip() for line in table.lines)


def _markdown(table: _Table) -> str:
    header, *lines = table.lines
    rule = ["---" if side == "<" else "---:" for side in table.alignment]
    return "\n".join(f"| {' | '.join(line)} |" for line in [header, rule, *lines])


def _tables(results: Results, beside: str, baseline: str) -> list[_Table]:
    if not beside:
        header = ("Measurement", "Of", "Median", "Min-max", "Ratio", "Goal", "Met")
        return [_Table("<<>>><<", [header, *_cells(results)])]
    others = [beside, baseline] if baseline else [beside]
    lines = [
        _side_by_side(metric, rows, others, results)
        for metric, rows in results.summary().items()
        if not metric.is_detail
    ]
    titles = ("Measurement", *others, OURS, "Ratio", "Goal", "Met")
    details = [_details(results)] if any(metric.is_detail for metric in results.values) else []
    return [_Table(f"<{'>' * len(others)}>><<", [titles, *lines]), *details]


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


def _details(results: Results) -> _Table:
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
    return _Table("<<" + ">" * len(units), [["During", "Of", *units], *lines])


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
