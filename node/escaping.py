"""Shows texts that another peer or a user chose, without giving them control of the terminal."""

import json
import re
from collections.abc import Iterable
from typing import Final

MAX_SHOWN_NAMES: Final = 16
"""A message or a search lists this many names of one pin, which can have over a thousand."""
_DIRECTIONS: Final = r"\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069"
"""Unicode's marks of direction. They are invisible, and reorder the text around them, also other columns."""
_CONTROL: Final = re.compile(rf"[\x00-\x1f\x7f-\x9f{_DIRECTIONS}]")
_CONTROL_IN_JSON: Final = re.compile(rf"[\x7f-\x9f{_DIRECTIONS}\u2028\u2029\ud800-\udfff]")
"""Controls and line separators that JSON encoders leave unescaped, and lone surrogates, which UTF-8 lacks."""


def escape_controls(text: str) -> str:
    r"""Replace control characters by their Python escapes, such as ``\x1b`` and ``\n``."""
    return _CONTROL.sub(lambda found: repr(found[0])[1:-1], text)


def unescape_directions(text: str) -> str:
    """Undo ``escape_controls`` for marks of direction, which names in Arabic and Hebrew often contain."""

    def restored(found: re.Match[str]) -> str:
        character = chr(int(found[1], 16))
        return character if re.fullmatch(f"[{_DIRECTIONS}]", character) else found[0]

    return re.sub(r"\\u([0-9a-f]{4})", restored, text)


def escape_json_controls(encoded: str) -> str:
    """Escape the control characters that a JSON encoder has left. The JSON means the same."""
    if encoded.isascii() and "\x7f" not in encoded:
        return encoded
    return _CONTROL_IN_JSON.sub(lambda found: f"\\u{ord(found[0]):04x}", encoded)


def json_text(value: object, *, indent: int | None = None) -> str:
    """Return ``value`` as JSON. Control characters are escaped, but non-ASCII letters are not."""
    return escape_json_controls(json.dumps(value, ensure_ascii=False, indent=indent))


def quoted_names(names: Iterable[str]) -> str:
    """Return the first names in quotes, so that an empty one shows, and a comma does not mislead."""
    texts = list(names)
    more = f" and {len(texts) - MAX_SHOWN_NAMES} more" if texts[MAX_SHOWN_NAMES:] else ""
    return ", ".join(map(json_text, texts[:MAX_SHOWN_NAMES])) + more
