"""The limits of a list of pins, each with its reason. The number of pins has no limit."""

from typing import Final

from node.limits import KIB

CHUNK_BYTES: Final = 16 * KIB
"""The number of bytes read from the file at a time. The encoding is detected from the first chunk."""
MAX_LINE_CHARS: Final = 64 * KIB
"""Maximum length of a line of text, or of a spreadsheet row."""
MAX_JSON_PIN_CHARS: Final = 8 * KIB * KIB
"""Maximum length of one pin in JSON.

A log entry has at most 1 MiB, and JSON may take six characters a byte.
"""
MAX_HEAD_LINES: Final = 100
"""The number of non-empty lines from which the form of a whole list is detected, such as CSV."""
MAX_NOTES: Final = 20
"""Maximum number of distinct notes about one list."""
MAX_SHOWN_CHARS: Final = 80
"""Maximum length of a bad value that an error message quotes."""
