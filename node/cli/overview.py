"""Prints the overview of the cluster in the width of the terminal."""

from __future__ import annotations

import shutil
import sys
import textwrap
from collections.abc import Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Final

import click

from node.api.sizes import size_text
from node.cli.console import print_fields, print_styled, print_table, styled
from node.escaping import escape_controls

if TYPE_CHECKING:
    from node.monitoring.overview_body import ChecksView, CopiesView, MemberView, OverviewBody
    from node.monitoring.task_status import TaskStatus


_DEFAULT_SIZE: Final = (80, 24)
"""The columns and lines of a terminal that does not tell its size."""
_NO_LIMIT: Final = sys.maxsize
_COLUMNS: Final = ("member", "role", "reached", "lag", "disk", "ipfs", "version")
_CONTENT_COLUMNS: Final = ("member", "used", "free", "damaged", "healed", "scrub", "oldest check")
_MIN_NAME: Final = 8
_MAX_NAME: Final = 28
_MIN_PROBLEM_WIDTH: Final = 20
_PROBLEM_LINES: Final = 8
_LABEL: Final = len("leader  ")


def print_overview(body: OverviewBody, *, is_verbose: bool) -> None:
    """Print who leads, how many members may fail, the members, their content and the problems.

    On a terminal, a long field is cut and a long problem is wrapped, unless ``is_verbose``.
    """
    width = _NO_LIMIT if is_verbose else output_width()
    fields = {"leader": _leader(body)}
    if body["leader"] and body["leader"]["reason"]:
        fields["reason"] = body["leader"]["reason"]
    if body["voters"]:
        fields["quorum"] = _quorum(body)
    fields["pins"] = _pins(body)
    if pinsets := _pinsets(body):
        fields["pinset"] = pinsets
    if copies := body.get("copies"):
        # The reason then begins with the number of copies, which says more than "unknown".
        has_number = copies["verdict"] == "unknown" and copies.get("certain_copies")
        fields["copies"] = ("" if has_number else f"{copies['verdict']}: ") + copies["reason"]
        if copies["age_s"] is not None and body["pins"]["total"]:
            fields[""] = f"{_duration(copies['age_s'])} ago: {_counts(copies)}"
        if survival := copies.get("survival"):
            fields["risk"] = survival
    print_fields({name: cut(value, width - _LABEL) for name, value in fields.items()})
    if body["members"]:
        click.echo()
    print_table(
        _COLUMNS,
        _fitted(_COLUMNS, [_row(member) for member in body["members"]], width),
        styles={
            "leader": "green", "learner": "yellow", "low": "yellow", "slow": "yellow",
            "loading": "yellow", "no-contact": "yellow",
            "no": "red", "full": "red", "down": "red",
        },
    )  # fmt: skip
    rows = [_content_row(member) for member in body["members"]]
    if any(cell != "-" for _, *cells in rows for cell in cells):
        click.echo()
        print_table(
            _CONTENT_COLUMNS, _fitted(_CONTENT_COLUMNS, rows, width), right=("used", "free")
        )
    notes = body.get("notes", [])
    if body["problems"] or notes:
        click.echo()
    _print_sentences(body["problems"], "! ", "red", width)
    _print_sentences(notes, "note: ", "cyan", width)


def print_fitted(
    columns: Sequence[str], rows: Sequence[Sequence[str]], *, right: Sequence[str]
) -> None:
    """Print a table. On a terminal, the names in its first column are cut until it fits."""
    print_table(columns, _fitted(columns, rows, output_width()), right=right)


def print_notes(notes: list[str]) -> None:
    """Print notes, wrapped to the width of the terminal."""
    _print_sentences(notes, "note: ", "cyan", output_width())


def output_width() -> int:
    """Return the columns of the terminal. A pipe has no limit."""
    return shutil.get_terminal_size(_DEFAULT_SIZE).columns if sys.stdout.isatty() else _NO_LIMIT


def print_tasks(tasks: Sequence[TaskStatus]) -> None:
    """Print the background tasks of one peer."""
    print_table(
        ("task", "state", "last success", "queue", "failures", "last error"),
        [_task_row(task) for task in tasks],
        right=("queue", "failures"),
        styles={"retrying": "yellow", "failing": "red"},
    )


def _task_row(task: TaskStatus) -> tuple[str, ...]:
    success_s, error_s = task["last_success_s"], task["last_error_s"]
    return (
        task["name"],
        task["state"],
        "-" if success_s is None else f"{_duration(success_s)} ago",
        "-" if task["queue_length"] is None else str(task["queue_length"]),
        str(task["failures"]),
        "" if error_s is None else f"{_duration(error_s)} ago: {task['last_error']}",
    )


def _fitted(
    columns: Sequence[str], rows: Sequence[Sequence[str]], width: int
) -> list[tuple[str, ...]]:
    """Cut the names in the first column, so that the table fits ``width``."""
    others = sum(
        max(map(len, column)) + len("  ") for column in [*zip(columns, *rows, strict=True)][1:]
    )
    name_width = width if width == _NO_LIMIT else max(_MIN_NAME, min(_MAX_NAME, width - others))
    return [(cut(name, name_width), *cells) for name, *cells in rows]


def _print_sentences(sentences: list[str], mark: str, style: str, width: int) -> None:
    for sentence in sentences:
        lines = textwrap.wrap(
            escape_controls(" ".join(sentence.split())),
            max(width - len(mark), _MIN_PROBLEM_WIDTH),
            break_on_hyphens=False,
            max_lines=_PROBLEM_LINES,
        )
        for number, line in enumerate(lines):
            print_styled((" " * len(mark) if number else styled(mark, style)) + line)


def _content_row(member: MemberView) -> tuple[str, ...]:
    sizes = member.get("used_bytes"), member.get("free_bytes")
    return (
        member["name"],
        *("-" if size_bytes is None else size_text(size_bytes) for size_bytes in sizes),
        *_check_cells(member.get("checks")),
    )


def _check_cells(checks: ChecksView | None) -> tuple[str, ...]:
    if not checks:
        return "-", "-", "-", "-"
    age_s, interval_s = checks["oldest_check_age_s"], checks["scrub_interval_s"]
    oldest = "first round" if age_s is None else f"{_duration(max(age_s, 1))} ago"
    return (
        str(checks["damaged"]),
        str(checks["healed"]),
        f"every {_duration(interval_s)}" if interval_s else "off",
        oldest if interval_s else "-",
    )


def _leader(body: OverviewBody) -> str:
    leader = body["leader"]
    if leader is None:
        return "none"
    if leader["since"] is None:
        return f"{leader['name']}, term {leader['term']}"
    since = datetime.fromisoformat(leader["since"])
    led_s = (datetime.fromisoformat(body["time"]) - since).total_seconds()
    duration = _duration(max(led_s, 0))
    return f"{leader['name']} for {duration}, since {since:%Y-%m-%d %H:%M:%S} UTC"


def _quorum(body: OverviewBody) -> str:
    text = f"{body['quorum']} of {body['voters']} voters must work"
    if body["may_fail"] < 0:
        working = sum(
            member["role"] in {"leader", "voter"}
            and member["is_reachable"]
            and member["disk"] != "full"
            for member in body["members"]
        )
        if working >= body["quorum"]:
            return f"{text}, but too few of them reach each other: no writes"
        return f"{text}, but only {working} {'does' if working == 1 else 'do'}: no writes"
    text += f"; {body['may_fail']} more may fail" if body["may_fail"] else "; none may fail"
    return f"{text}, counting relays" if body.get("relayed") else text


def _pins(body: OverviewBody) -> str:
    pins = body["pins"]
    text = "unknown" if pins["total"] is None else str(pins["total"])
    work = {
        "being stored": len(pins["pinning"]),
        "queued": pins["queued"],
        "failed": pins["failed"],
    }
    counts = [f"{count} {what}" for what, count in work.items() if count]
    return f"{text}; on {body['peername']}: {', '.join(counts)}" if counts else text


def members_with_pinset(body: OverviewBody, verdict: str | None) -> list[str]:
    """Return the names of the members with this verdict. None stands for those that are not compared."""
    return [
        member["name"]
        for member in body["members"]
        if (view["verdict"] if (view := member.get("pinset")) else None) == verdict
    ]


def _pinsets(body: OverviewBody) -> str:
    """Return the result of the comparisons; nothing for a single peer, or from an earlier release."""
    if sum("pinset" in member for member in body["members"]) <= 1:
        return ""
    if differing := members_with_pinset(body, "differs"):
        return f"error: differs on {', '.join(differing)}"
    ages_s = [view["age_s"] for member in body["members"] if (view := member.get("pinset"))]
    if not ages_s:
        return "not compared"
    text = f"equal on {len(ages_s)} members {_duration(max(ages_s))} ago"
    others = members_with_pinset(body, None)
    return f"{text}; not compared: {', '.join(others)}" if others else text


def _counts(copies: CopiesView) -> str:
    text = "{complete} complete, {too_few} too few, {none} none, {unknown} unknown".format(**copies)
    return f"{text}, {copies['new']} new" if copies["new"] else text


def _row(member: MemberView) -> tuple[str, ...]:
    entries, seconds = member["lag_entries"], member["lag_s"]
    lag = (member.get("not_ready") or "-") if entries is None else str(entries)
    if entries and seconds:
        lag += f" ({_duration(seconds)})"
    return (
        member["name"],
        member["role"] + (", draining" if member.get("is_draining") else ""),
        "yes" if member["is_reachable"] else "no",
        lag,
        _disk(member),
        member["ipfs"] or "-",
        ("Go " if member.get("implementation") == "go" else "") + (member.get("version") or "-"),
    )


def _disk(member: MemberView) -> str:
    if member["disk"] != "full" and member.get("is_disk_slow"):
        return "slow"
    return "low" if member["disk"] == "ok" and member.get("is_disk_low") else member["disk"] or "-"


def _duration(seconds: float) -> str:
    for unit, length in (("d", 86_400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * length:
            return f"{seconds / length:.0f} {unit}"
    return f"{seconds:.0f} s"


def cut(text: str, width: int) -> str:
    """Return ``text`` as one line of at most ``width`` characters, without control characters."""
    text = escape_controls(" ".join(text.split()))
    return text if len(text) <= width else f"{text[: width - 3]}..."
