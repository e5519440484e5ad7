"""What systemd's journal expects of a program's output (``systemd.exec(5)``, ``sd-daemon(3)``)."""

import os
from collections.abc import Mapping
from typing import Final

_PRIORITIES: Final = {"critical": 2, "error": 3, "warning": 4, "info": 6, "debug": 7}
_MAX_LINE_BYTES: Final = 48_000
"""The journal splits a line after 48 KiB, and takes a priority from the start of each part."""
_MAX_CHARACTER_BYTES: Final = len(r"\ud800")


def is_journal(descriptor: int, environ: Mapping[str, str]) -> bool:
    """Tell whether ``descriptor`` leads to the journal.

    A program inherits ``JOURNAL_STREAM`` also if its output is redirected.
    """
    try:
        status = os.fstat(descriptor)
    except OSError:
        return False
    return environ.get("JOURNAL_STREAM") == f"{status.st_dev}:{status.st_ino}"


def with_priority(level: str, text: str) -> str:
    """Put the priority of ``level`` before each line of ``text``. The journal makes an entry of each line."""
    prefix = f"<{_PRIORITIES.get(level, _PRIORITIES['info'])}>"
    return "\n".join(prefix + part for line in text.split("\n") for part in _parts(line))


def _parts(line: str) -> list[str]:
    """Split a long ``line`` before the journal does, so that its text cannot choose a priority."""
    step = _MAX_LINE_BYTES if line.isascii() else _MAX_LINE_BYTES // _MAX_CHARACTER_BYTES
    return [line[start : start + step] for start in range(0, len(line) or 1, step)]
