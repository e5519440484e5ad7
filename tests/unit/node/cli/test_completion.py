"""Completion with the Tab key, by the script that ``raft-node completion`` prints."""

import subprocess
import sys
from pathlib import Path

import pytest


def run(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def print_script(shell: str) -> str:
    return run(sys.executable, "-m", "node.cli.main", "completion", shell)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("pe", ["peers"]),
        ("pin up", ["update"]),
        ("daemon --api", ["--api-listen"]),
        ("completion ", ["bash", "zsh", "fish"]),
    ],
)
def test_bash_completes_commands_options_and_values(
    tmp_path: Path, words: str, expected: list[str]
) -> None:
    program = tmp_path / "raft-node"
    program.write_text(f'#!/bin/sh\nexec {sys.executable} -m node.cli.main "$@"\n')
    program.chmod(0o755)
    typed = f"{program} {words}".split(" ")
    # Bash sets these variables and calls the function when Tab is pressed.
    pressed = (
        f'COMP_WORDS=("$@"); COMP_CWORD={len(typed) - 1}; _raft_node_completion "$1"\n'
        'printf "%s\\n" "${COMPREPLY[@]}"'
    )

    completed = run("bash", "--norc", "-c", f"{print_script('bash')}\n{pressed}", "bash", *typed)

    assert expected == completed.splitlines()


@pytest.mark.slow
@pytest.mark.parametrize("shell", ["zsh", "fish"])
def test_other_shells_get_a_script_that_asks_raft_node(shell: str) -> None:
    assert f"_RAFT_NODE_COMPLETE={shell}_complete" in print_script(shell)
