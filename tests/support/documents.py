"""Reads the code blocks of the documents, and runs them."""

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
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


@dataclass
class Program:
    """A program of a page, with the output that the page shows."""

    code: str
    output: str = ""

    def save(self, path: Path) -> Path:
        path.write_text(self.code)
        return path


def programs(page: Path) -> list[Program]:
    """Return the programs of ``page``. A block without imports continues the previous block."""
    found: list[Program] = []
    for language, text in re.findall(r"(?ms)^```(python|text)\n(.*?)^```", page.read_text()):
        if language == "text":
            found[-1].output += text
        elif re.search(r"(?m)^(from|import) ", text):
            found.append(Program(text))
        else:
            found[-1].code += f"\n\n{text}"
    return found


@dataclass
class GoName:
    """An entry of docs/internals/go-names.md."""

    go: str
    python: str
    remark: str
    test: str


def go_names(heading: str) -> list[GoName]:
    """Return the entries below ``heading``, each of which must name a test."""
    page = (PROJECT / "docs/internals/go-names.md").read_text()
    section = page.partition(f"## {heading}\n")[2].partition("\n## ")[0]
    entries = re.findall(r"(?m)^- (.+?): ([^;\n]+)(.*)\n  \(`(tests/.+)`\)$", section)
    assert 0 < len(entries) == section.count("\n- ")
    return [GoName(*entry) for entry in entries]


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
