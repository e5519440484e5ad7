"""Reads the code blocks of the documents, and runs them."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.paths import PROJECT

PAGES = {path.stem: path for path in sorted((PROJECT / "docs/embedding").glob("*.md"))}
ENVIRONMENT = {
    **os.environ,
    "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
    "PYTHONUNBUFFERED": "1",
    "PYRIGHT_PYTHON_IGNORE_WARNINGS": "1",  # Do not look for a newer version.
}


def blocks(page: Path, language: str = "python") -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", page.read_text(), re.DOTALL | re.MULTILINE)


def save(name: str, path: Path) -> Path:
    """Write the program of the page ``name`` to ``path``."""
    path.write_text("\n\n".join(blocks(PAGES[name])))
    return path


def run(*command: str | Path, cwd: Path, stdin: str = "", is_silent: bool = False) -> str:
    """Return the standard output of ``command``. With ``is_silent``, standard error must be empty."""
    ran = subprocess.run(
        command, cwd=cwd, env=ENVIRONMENT, input=stdin, capture_output=True, text=True
    )
    assert 0 == ran.returncode, ran.stdout + ran.stderr
    assert not is_silent or "" == ran.stderr
    return ran.stdout


@contextmanager
def started(command: str, cwd: Path, **options) -> Iterator[subprocess.Popen[str]]:
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
    with subprocess.Popen(
        ["sh", "-c", f"exec {command}"], cwd=cwd, env=ENVIRONMENT, **pipes, **options
    ) as process:
        try:
            yield process
        finally:
            process.kill()
