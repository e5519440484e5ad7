"""Draws the results of a part, with one panel for each metric. Needs matplotlib."""

import math
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from matplotlib import rc_context
from matplotlib.axes import Axes
from matplotlib.figure import Figure

from benchmarks.report import is_rate, number
from benchmarks.results import Metric, Results, Row

_COLUMNS: Final = 3
_SUBJECT_COLOUR: Final = "#1f6fb5"
_OTHER_COLOUR: Final = "#b4bcc4"
_LEGEND: Final = "Bars and numbers: median. Lines: minimum to maximum."


def draw(title: str, results: Results, path: Path) -> None:
    """Write a chart to ``path``. The suffix selects the format."""
    summary = results.summary()
    columns = min(_COLUMNS, len(summary))
    lines = math.ceil(len(summary) / columns)
    bars = max(map(len, summary.values()))
    # With a fixed salt and no date, equal figures give equal files.
    with rc_context({"font.size": 9, "svg.hashsalt": "bench", "svg.fonttype": "none"}):
        figure = Figure(figsize=(10, 0.6 + lines * (0.6 + 0.27 * bars)), layout="constrained")
        figure.suptitle(title, x=0.005, ha="left", size=12, weight="bold")
        figure.supxlabel(_LEGEND, x=0.005, ha="left", size=8, color="dimgrey")
        grid = figure.add_gridspec(lines, columns, hspace=0.12)
        for place, (metric, rows) in enumerate(summary.items()):
            _draw_panel(figure.add_subplot(grid[place]), metric, rows, bars)
        figure.savefig(path, metadata={"Date": None})


def _draw_panel(axes: Axes, metric: Metric, rows: Sequence[Row], bars: int) -> None:
    longest = max(max(row.values) for row in rows) or 1
    for place, row in enumerate(rows):
        low, high = min(row.values), max(row.values)
        colour = _SUBJECT_COLOUR if row.series == metric.subject else _OTHER_COLOUR
        axes.barh(place, row.median, height=0.7, color=colour)
        if low < high:
            axes.plot([low, high], [place, place], "|-", color="black", lw=0.8, markersize=4)
        axes.text(high + 0.03 * longest, place, number(row.median), va="center")
    better = "higher" if is_rate(metric.unit) else "lower"
    axes.set_title(metric.name, loc="left", size=9, weight="bold", pad=15)
    axes.text(0, 1.04, f"{metric.unit}, {better} is better", transform=axes.transAxes, size=8)
    axes.set_yticks(range(len(rows)), [row.series for row in rows])
    axes.set(xlim=(0, 1.3 * longest), ylim=(bars - 0.5, -0.5), xticks=[])
    axes.tick_params(length=0)
    axes.spines[["top", "right", "bottom"]].set_visible(False)
    axes.spines["left"].set_bounds(-0.5, len(rows) - 0.5)
