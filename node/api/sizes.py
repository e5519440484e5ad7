"""Formats sizes for people. The web page has the same rule in ``text.js``."""

from typing import Final

NO_LIMIT_BYTES: Final = 2**62
"""A limit of this size or more stands for none. Kubo without a limit reports about 2**63."""

_UNITS: Final = ("kB", "MB", "GB", "TB", "PB", "EB")
_STEP: Final = 1000


def size_text(size_bytes: int) -> str:
    """Return a size in the decimal units that Kubo uses, such as ``5 B`` or ``1.2 MB``."""
    text, size = f"{size_bytes} B", float(size_bytes)
    for unit in _UNITS:
        if round(size, 1) < _STEP:
            break
        size /= _STEP
        text = f"{size:.1f} {unit}"
    return text
