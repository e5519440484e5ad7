"""Runs parts, prints their tables, and writes the JSON file, the charts and the documentation."""

from __future__ import annotations

import json
import os
import shutil
import textwrap
import time
import traceback
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass, field
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from benchmarks.arguments import parse_arguments
from benchmarks.machine import describe_commit, describe_machine
from benchmarks.plan import PROJECT, LeftOut, Part, Plan, scratch_folder
from benchmarks.report import json_rows, markdown_table, replace_section, text_table
from benchmarks.results import Results

_WIDTH: Final = 100


@dataclass(slots=True)
class _Outcomes:
    measured: dict[Part, Results] = field(default_factory=dict)
    left_out: dict[str, str] = field(default_factory=dict)
    failed: dict[str, str] = field(default_factory=dict)


def run(
    parts: Sequence[Part], argv: Sequence[str] | None = None, docs: Path = PROJECT / "docs"
) -> int:
    """Run the ``parts`` that the command line selects, and return the exit code."""
    arguments = parse_arguments(parts, argv)
    plan, output = arguments.plan, arguments.output
    with scratch_folder() as folder:
        machine = describe_machine(folder)
    commit, date = describe_commit(), time.strftime("%Y-%m-%d")

    def conditions(rounds: str) -> str:
        return (
            f"Commit {commit}, {date}. Rounds: {rounds}, with {plan.seconds:g} s per load.\n"
            f"{machine}."
        )

    print(conditions(f"{plan.rounds} unless a part states others"))
    if plan.rounds < Plan().rounds or plan.pins < Plan().pins:
        print("This run has fewer rounds or smaller sizes than the goals assume.")
    print("A ratio is the first median of a measurement, divided by the median in the ratio's row.")

    outcomes = _Outcomes()
    for part in arguments.parts:
        _measure(part, plan, outcomes)

    record = {
        "counts": not outcomes.failed,
        "commit": commit,
        "date": date,
        "machine": machine,
        "plan": asdict(plan),
        "failed": outcomes.failed,
        "left_out": outcomes.left_out,
        "parts": {part.name: json_rows(results) for part, results in outcomes.measured.items()},
    }
    output.mkdir(parents=True, exist_ok=True)
    (output / "results.json").write_text(json.dumps(record, indent=2) + "\n")
    print(f"\nWrote {os.path.relpath(output / 'results.json')}.")
    if outcomes.failed:
        print(f"This run does not count. Failed parts: {', '.join(outcomes.failed)}.")
        return 1
    if not _draw_charts(outcomes, plan, output):
        print(
            "Wrote no charts and no documentation, because matplotlib is missing. Use `make bench`."
        )
        return 1 if arguments.updates_docs else 0
    if arguments.updates_docs:
        _update_docs(outcomes, conditions, output, docs)
    return 0


def _measure(part: Part, plan: Plan, outcomes: _Outcomes) -> None:
    print(f"\n{part.name}: {part.title.format(plan=plan)}", flush=True)
    results, began = Results(), time.monotonic()
    try:
        part.measure(plan, results)
    except LeftOut as reason:
        outcomes.left_out[part.name] = str(reason)
        print(f"This part was left out: {reason}.")
    except Exception as error:  # noqa: BLE001 - the other parts still run
        outcomes.failed[part.name] = traceback.format_exc()
        print(textwrap.fill(f"This part does not count. {_cause(error)}", _WIDTH, max_lines=6))
    else:
        if results.summary():
            outcomes.measured[part] = results
            took_s = time.monotonic() - began
            print(
                f"{text_table(results)}\n(rounds: {results.rounds()}; {took_s:.0f} s)", flush=True
            )
        else:
            print("This part was left out: --only selects none of its contenders.")


def _cause(error: BaseException) -> str:
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return f"{type(error).__name__}: {error}"


def _draw_charts(outcomes: _Outcomes, plan: Plan, output: Path) -> bool:
    """Draw a chart for each part. Return False if matplotlib is not installed."""
    if find_spec("matplotlib") is None:
        return False
    from benchmarks.charts import draw

    for part, results in outcomes.measured.items():
        draw(part.title.format(plan=plan), results, output / f"bench-{part.name}.svg")
    return True


def _update_docs(
    outcomes: _Outcomes, conditions: Callable[[str], str], output: Path, docs: Path
) -> None:
    path = docs / "performance.md"
    document = path.read_text()
    for part, results in outcomes.measured.items():
        chart = f"bench-{part.name}.svg"
        shutil.copyfile(output / chart, docs / "images" / chart)
        image = f"![Bar charts of the following table](images/{chart})"
        text = f"{image}\n\n{markdown_table(results)}\n\n{conditions(results.rounds())}"
        document = replace_section(document, part.name, text)
    path.write_text(document)
    print(f"Updated {os.path.relpath(path)}.")
