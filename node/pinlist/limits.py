"""The limits of a list of pins, each with its reason. The number of pins has no limit."""

from __future__ import annotations

from typing import Final

from node.limits import KIB

CHUNK_BYTES: Final = 16 * KIB
"""Read from the file at a time. The first chunk decides the encoding."""
MAX_LINE_CHARS: Final = 64 * KIB
"""One line of text, or one row of a spreadsheet."""
MAX_JSON_PIN_CHARS: Final = 8 * KIB * KIB
"""One pin in JSON. A log entry has at most 1 MiB, and JSON may take six characters for a byte."""
MAX_HEAD_LINES: Final = 100
"""Lines that are not empty in which the header and the separator of a spreadsheet are looked for."""
MAX_NOTES: Final = 20
"""Different remarks about one list."""
MAX_SHOWN_CHARS: Final = 80
"""A bad value in a message."""
