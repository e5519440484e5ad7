"""What systemd's journal expects of a program's output (``systemd.exec(5)``, ``sd-daemon(3)``)."""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Final

_PRIORITIES: Final = {"critical": 2, "error": 3, "warning": 4, "info": 6, "debug": 7}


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
    return "\n".join(prefix + line for line in text.split("\n"))
