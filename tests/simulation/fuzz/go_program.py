"""Builds and runs the program in ``go``, which contains Go's own decoders."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from struct import Struct
from typing import Any, Final

from tests.support.processes.go_build import build_go_program

_SOURCES: Final = Path(__file__).resolve().parent / "go"
_QUESTION: Final = Struct(">BI")


class GoDecoders:
    """The running program."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self._process = process

    def ask(self, target: int, data: bytes) -> dict[str, Any]:
        """Return the answer of Go's decoder for ``data``. ``go/main.go`` describes it."""
        asked, said = self._process.stdin, self._process.stdout
        assert asked is not None
        assert said is not None
        asked.write(_QUESTION.pack(target, len(data)) + data)
        asked.flush()
        line = said.readline()
        assert line, f"Go's decoders ended at target {target}, input {data.hex()}"
        answer: dict[str, Any] = json.loads(line)
        return answer


def build_decoders() -> Path:
    """Return the path of the program. Build it if its sources have changed, which needs ``go``."""
    return build_go_program(_SOURCES)


@contextmanager
def running_decoders() -> Iterator[GoDecoders]:
    """Run the program until the block ends. Build it first if necessary."""
    process = subprocess.Popen(
        [str(build_decoders())], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    with process:
        yield GoDecoders(process)
        assert process.stdin is not None
        process.stdin.close()
