"""Colours of the commands, on a terminal and in a pipe."""

import sys
from unittest.mock import patch

import click
import pytest

from node.cli.console import new_console, print_table, progress_bar

PLAIN = "NAME  ROLE    LAG\nx     leader   10\nyy    voter     2\n"


@pytest.fixture
def table(capsys, monkeypatch):
    def printed(*, is_terminal, **variables):
        for name in ("NO_COLOR", "FORCE_COLOR", "TERM"):
            monkeypatch.setenv(name, variables.get(name, ""))
        monkeypatch.setattr(sys.stdout, "isatty", lambda: is_terminal)
        rows = [("x", "leader", "10"), ("yy", "voter", "2")]
        print_table(("name", "role", "lag"), rows, right=("lag",), styles={"leader": "green"})
        return capsys.readouterr().out

    return printed


@pytest.mark.parametrize(
    "variables", [{"is_terminal": True}, {"is_terminal": False, "FORCE_COLOR": "1"}]
)
def test_colours_do_not_move_the_columns(table, variables):
    text = table(**variables)

    assert click.style("leader", fg="green") in text
    assert click.unstyle(text) == PLAIN


@pytest.mark.parametrize(
    "variables", [{"is_terminal": False}, {"is_terminal": True, "TERM": "dumb"}]
)
def test_a_pipe_and_a_dumb_terminal_get_plain_text(table, variables):
    assert table(**variables) == PLAIN


def test_no_color_leaves_only_the_bold_heading(table):
    heading, rows = PLAIN.split("\n", 1)

    assert table(is_terminal=True, NO_COLOR="1") == f"{click.style(heading, bold=True)}\n{rows}"


@pytest.mark.parametrize("total", [10, None])
@pytest.mark.parametrize("is_terminal", [True, False])
def test_only_a_terminal_pays_for_a_progress_bar(monkeypatch, total, is_terminal):
    monkeypatch.delenv("FORCE_COLOR", raising=False)
    monkeypatch.setattr(sys.stderr, "isatty", lambda: is_terminal)

    with (
        patch("node.cli.console.new_console", wraps=new_console) as console,
        progress_bar(total, is_bytes=True) as advance,
    ):
        advance(3)

    assert is_terminal == console.called
