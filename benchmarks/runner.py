"""Runs parts. After each, prints its tables, and writes its results, chart and documentation."""

import os
import shutil
import textwrap
import time
import traceback
from collections.abc import Sequence
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from benchmarks.arguments import parse_arguments
from benchmarks.history import append_results, history_file
from benchmarks.machine import describe_commit, describe_machine
from benchmarks.pages import RESULTS_PAGE, update_pages
from benchmarks.plan import PROJECT, LeftOut, Part, Plan, scratch_folder
from benchmarks.report import is_rate, text_tables
from benchmarks.results import Results

_WIDTH: Final = 100


def run(parts: Sequence[Part], argv: Sequence[str] | None = None, project: Path = PROJECT) -> int:
    """Run the ``parts`` that the command line selects, and return the exit code."""
    arguments = parse_arguments(parts, argv)
    plan = arguments.plan
    with scratch_folder() as folder:
        machine = describe_machine(folder)
    about = {"commit": describe_commit(), "date": time.strftime("%Y-%m-%d"), "machine": machine}
    print("Commit {commit}, {date}. {machine}.".format(**about))
    if plan.rounds == 1 or plan.pins < Plan().pins or plan.content_percent < Plan().content_percent:
        print("This run has fewer rounds or smaller sizes than the published ones.")

    failed = []
    for part in arguments.parts:
        results, began = Results(), time.monotonic()
        error = _measure(part, plan, results)
        append_results(part, plan, results, about | {"error": error})
        if error or results.failures:
            failed.append(part.name)
        if error or not results.values:
            continue
        took_s = time.monotonic() - began
        print(text_tables(results, part.beside), *results.notes, sep="\n")
        print(f"(rounds: {results.rounds()}; {took_s:.0f} s)", flush=True)
        has_chart = not part.beside and _draw_chart(part, plan, results)
        if arguments.updates_docs and (part.beside or has_chart):
            _update_docs(part, plan, results, about, project)
        elif arguments.updates_docs:
            print("Wrote no documentation, because matplotlib is missing. Use `make bench`.")
            failed.append(part.name)
    print(f"\nWrote {os.path.relpath(history_file(plan))}.")
    if failed:
        print(f"Failed parts: {', '.join(failed)}.")
    return 1 if failed else 0


def _measure(part: Part, plan: Plan, results: Results) -> str:
    """Fill ``results``. Return the traceback if the part does not count."""
    print(f"\n{part.name}: {part.title.format(plan=plan)}", flush=True)
    try:
        part.measure(plan, results)
    except LeftOut as reason:
        results.values.clear()
        print(f"This part was left out: {reason}.")
    except Exception as error:  # noqa: BLE001 - the other parts still run
        print(textwrap.fill(f"This part does not count. {_cause(error)}", _WIDTH, max_lines=6))
        return traceback.format_exc()
    else:
        if not results.values:
            print("This part was left out: --only selects none of its contenders.")
    return ""


def _cause(error: BaseException) -> str:
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return f"{type(error).__name__}: {error}"


def _draw_chart(part: Part, plan: Plan, results: Results) -> bool:
    """Return False if matplotlib is not installed."""
    if find_spec("matplotlib") is None:
        return False
    from benchmarks.charts import draw

    draw(part.title.format(plan=plan), results, plan.output / f"bench-{part.name}.svg")
    return True


def _update_docs(
    part: Part, plan: Plan, results: Results, about: dict[str, str], project: Path
) -> None:
    has_rates = any(is_rate(str(metric)) for metric in results.values)
    load = f", with {plan.seconds:g} s per load" if has_rates else ""
    if not part.beside:
        chart = f"bench-{part.name}.svg"
        shutil.copyfile(plan.output / chart, project / RESULTS_PAGE.parent / "images" / chart)
    conditions = [
        f"Commit {about['commit']}, {about['date']}. Rounds: {results.rounds()}{load}.",
        f"{about['machine']}.",
        *results.notes,
    ]
    for page in update_pages(project, part, results, "\n".join(conditions)):
        print(f"Updated {os.path.relpath(project / page)}.")
