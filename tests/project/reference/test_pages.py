"""The pages of docs/reference agree with the code."""

from __future__ import annotations

import ast
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from docgen.commands import all_commands
from docgen.pages import PAGES, REFERENCE
from node.api import errors as api_errors
from node.errors import ExitCode
from node.http import errors as http_errors


def _page(name: str) -> str:
    return (REFERENCE / name).read_text(encoding="utf-8")


def _error_rows(heading: str) -> list[list[str]]:
    """Return the cells of the table below ``heading`` in errors.md."""
    section = _page("errors.md").partition(f"## {heading}\n")[2].partition("\n## ")[0]
    return [row.split(" | ") for row in re.findall(r"^\| (.*) \|$", section, re.MULTILINE)[2:]]


@pytest.mark.parametrize("name", PAGES)
def test_generated_page_is_up_to_date(name: str) -> None:
    assert PAGES[name]() == _page(name), f"{name} is out of date; run `make reference`"


def test_generator_writes_the_same_pages_in_another_environment(tmp_path: Path) -> None:
    shutil.copytree(REFERENCE.parents[1] / "docgen", tmp_path / "docgen")
    copy = tmp_path / "docs" / "reference"
    shutil.copytree(REFERENCE, copy, ignore=lambda *_: PAGES)
    environment = os.environ | {
        "COLUMNS": "30",
        "LC_ALL": "C",
        "PYTHONHASHSEED": "1",
        "RAFT_NODE_PATH": str(tmp_path),
        "CLUSTER_PEERNAME": "ann",
    }

    subprocess.run([sys.executable, "-m", "docgen"], cwd=tmp_path, env=environment, check=True)

    written = {name: (copy / name).read_text(encoding="utf-8") for name in PAGES}
    assert {name: render() for name, render in PAGES.items()} == written


def test_every_command_and_flag_has_a_help_text() -> None:
    commands = {command.context.command_path: command for command in all_commands()}

    assert "raft-node pin add" in commands
    assert [] == [name for name, command in commands.items() if not command.definition.help]
    assert [] == [
        f"{name} {flag.opts[0]}"
        for name, command in commands.items()
        for flag in command.flags
        if not flag.help
    ]


def test_errors_page_lists_the_exit_codes() -> None:
    assert list(ExitCode) == [int(row[0]) for row in _error_rows("Exit codes")]


def _outcome_of(call: ast.Call) -> str:
    given = [each.value for each in call.keywords if each.arg == "outcome"]
    return given[0].value if given and isinstance(given[0], ast.Constant) else "not-done"


def test_errors_page_lists_the_http_statuses() -> None:
    calls = (
        node
        for path in Path(http_errors.__file__).parents[1].rglob("*.py")
        if b"APIError" in (source := path.read_bytes())
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Call) and getattr(node.func, "id", "") == "APIError"
    )
    raised = {
        (call.args[0].value, _outcome_of(call))
        for call in calls
        if isinstance(call.args[0], ast.Constant)
    }
    unexpected = http_errors.Failure.of(Exception())

    assert {
        *((status, outcome) for _, status, outcome, _ in http_errors._ANSWERS),
        *raised,
        (405, "not-done"),  # from Starlette
        (unexpected.status, unexpected.outcome),
    } == {(int(row[0]), row[1].strip("`")) for row in _error_rows("HTTP statuses")}


def test_errors_page_lists_the_python_errors_with_their_base_classes() -> None:
    classes = {
        name: [base.__name__ for base in value.__bases__]
        for name, value in vars(api_errors).items()
        if isinstance(value, type) and issubclass(value, api_errors.ClusterError)
    }

    assert classes == {
        row[0].strip("`"): re.findall(r"`(\w+)`", row[1]) for row in _error_rows("Python errors")
    }
