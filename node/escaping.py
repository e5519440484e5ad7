"""Shows texts that another peer or a user chose, without giving them control of the terminal."""

from __future__ import annotations

import re
from typing import Final

_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")
"""The last two ranges change the direction of the text that follows, also in other columns."""


def escape_controls(text: str) -> str:
    r"""Replace control characters by their Python escapes, such as ``\x1b`` and ``\n``."""
    return _CONTROL.sub(lambda found: repr(found[0])[1:-1], text)
