"""Formats results as text, Markdown and JSON."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import asdict
from typing import Final

from benchmarks.results import Results

_HEADER: Final = ("Measurement", "Of", "Median", "Min-max", "Ratio", "Goal", "Met")
_ALIGNMENT: Final = "<<>>><<"
_VERDICTS: Final = {True: "yes", False: "NO", None: ""}


def number(value: float) -> str:
    """Format ``value`` with three significant digits, or as a whole number if it has more."""
    if abs(value) >= 99.95 or value == int(value):
        return f"{value:.0f}"
    return f"{value:#.3g}" if abs(value) >= 0.1 else f"{value:.3f}"


def text_table(results: Results) -> str:
    lines = [_HEADER, *_cells(results)]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    formats = [f"{side}{width}" for side, width in zip(_ALIGNMENT, widths, strict=True)]
    return "\n".join("  ".join(map(format, line, formats)).rstrip() for line in lines)


def markdown_table(results: Results) -> str:
    rule = tuple("---" if side == "<" else "---:" for side in _ALIGNMENT)
    return "\n".join(f"| {' | '.join(line)} |" for line in [_HEADER, rule, *_cells(results)])


def json_rows(results: Results) -> list[dict[str, object]]:
    return [
        {"metric": metric.name, "unit": metric.unit, **asdict(row)}
        for metric, rows in results.summary().items()
        for row in rows
    ]


def replace_section(document: str, part: str, text: str) -> str:
    """Return ``document`` with ``text`` between the marker comments of ``part``."""
    begin, end = f"<!-- bench:{part} -->", f"<!-- /bench:{part} -->"
    before, _, rest = document.partition(begin)
    _, found, after = rest.partition(end)
    if not found:
        raise ValueError(f"the document has no place for the table; add {begin} and {end}")
    return f"{before}{begin}\n\n{text}\n\n{end}{after}"


def _cells(results: Results) -> Iterator[tuple[str, ...]]:
    for metric, rows in results.summary().items():
        for row in rows:
            spread = f"{number(min(row.values))}-{number(max(row.values))}"
            yield (
                str(metric) if row is rows[0] else "",
                row.series,
                number(row.median),
                spread if len(row.values) > 1 else "",
                "" if row.ratio is None else f"{number(row.ratio)}x",
                str(row.goal or ""),
                _VERDICTS[row.is_met],
            )
