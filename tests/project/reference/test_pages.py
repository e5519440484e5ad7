"""The reference pages of the manual agree with the code."""

import ast
import os
import pkgutil
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from docgen.commands import all_commands
from docgen.pages import DOCS, PAGES
from node.api import errors as api_errors
from node.errors import ExitCode
from node.http import errors as http_errors

PACKAGES = (
    "keys",
    "node",
    "pinstate",
    "raft_over_libp2p",
    "raft_over_libp2p.host",
    "raft_over_libp2p.replicated",
    "raft_over_libp2p.testing",
)


def _page(name: str) -> str:
    return (DOCS / name).read_text(encoding="utf-8")


def _error_rows(heading: str) -> list[list[str]]:
    """Return the cells of the table below ``heading`` in errors.md."""
    section = _page("reference/errors.md").partition(f"## {heading}\n")[2].partition("\n## ")[0]
    return [row.split(" | ") for row in re.findall(r"^\| (.*) \|$", section, re.MULTILINE)[2:]]


def _generate(folder: Path, **variables: str) -> dict[str, str]:
    """Return the pages that a new process writes. This one has the tests' smaller ``SEGMENT_BYTES``."""
    shutil.copytree(DOCS.parent / "docgen", folder / "docgen")
    copy = shutil.copytree(DOCS, folder / "docs")
    for name in PAGES:
        (copy / name).unlink()
    command = [sys.executable, "-m", "docgen"]
    subprocess.run(command, cwd=folder, env=os.environ | variables, check=True)
    return {name: (copy / name).read_text(encoding="utf-8") for name in PAGES}


@pytest.fixture(scope="module")
def generated(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    return _generate(tmp_path_factory.mktemp("generated"))


@pytest.mark.parametrize("name", PAGES)
def test_generated_page_is_up_to_date(name: str, generated: dict[str, str]) -> None:
    assert generated[name] == _page(name), f"{name} is out of date; run `make reference`"


def test_generator_writes_the_same_pages_in_another_environment(
    generated: dict[str, str], tmp_path: Path
) -> None:
    assert generated == _generate(
        tmp_path,
        COLUMNS="30",
        LC_ALL="C",
        PYTHONHASHSEED="1",
        RAFT_NODE_PATH=str(tmp_path),
        CLUSTER_PEERNAME="ann",
    )


def test_python_api_has_every_exported_name() -> None:
    exported = {f"{p}.{name}" for p in PACKAGES for name in pkgutil.resolve_name(p).__all__}

    assert exported == set(re.findall(r"(?m)^### `(.+)`$", _page("embedding/api.md")))


def test_python_api_has_inherited_methods_and_no_private_ones() -> None:
    methods = re.findall(r"(?m)^#### `(.+)`$", _page("embedding/api.md"))

    assert {"Raft.propose", "Consensus.log_pin", "Cluster.pin_many"} <= set(methods)
    assert "Raft.propose_if" not in methods
    assert [] == [name for name in methods if "._" in name]


def test_python_api_has_no_markup_of_sphinx() -> None:
    markup = r"(?m):\w+:`|:meta |(?<!`)``(?!`)|::$|^\.\. |\{eval-rst\}|^(?:Args|Raises):\n "

    assert [] == re.findall(markup, _page("embedding/api.md"))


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
