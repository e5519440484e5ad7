"""Reads the lists of places. A place is ``FILE``, ``FILE::function`` or ``FILE::Class.method``."""

from collections.abc import Iterable
from pathlib import Path

LISTS = sorted(map(str, Path(__file__).parent.glob("*.txt")))


def read(arguments: Iterable[str]) -> tuple[list[str], list[str]]:
    """Return the places and the test paths that ``arguments`` name, directly or in lists."""
    words = []
    for argument in arguments:
        text = Path(argument).read_text() if argument.endswith(".txt") else argument
        words += [word for line in text.splitlines() for word in line.partition("#")[0].split()]
    tests = [word for word in words if word.startswith("tests/")]
    return [word for word in words if word not in tests], tests
