"""Limit how deeply JSON may be nested, so that all members accept the same values.

Only the size of the stack limits Python's decoders. So they may return a value that is too deep to be encoded
or shown in a message. A member of release 0.7 on Python 3.11 raises ``RecursionError`` near 1000 levels.
"""

import re
from itertools import accumulate
from typing import Final

_MAX_LEVELS: Final = 500
"""Each version can decode, encode and show a value of this depth."""
_STRING: Final = re.compile(r'"[^"\\]*(?:\\.[^"\\]*)*"?', re.DOTALL)
_BRACKET: Final = re.compile(r"[][{}]")
_STEPS: Final = {"[": 1, "{": 1, "]": -1, "}": -1}


def is_too_deep(text: str) -> bool:
    """Tell whether ``text`` is nested too deeply. It need not be valid JSON."""
    if text.count("[") + text.count("{") <= _MAX_LEVELS:
        return False
    brackets = _BRACKET.findall(_STRING.sub("", text))
    return max(accumulate(map(_STEPS.__getitem__, brackets), initial=0)) > _MAX_LEVELS


def check_nesting(text: str) -> None:
    """Raise ValueError if the JSON ``text`` nests arrays and objects more than ``_MAX_LEVELS`` deep."""
    if is_too_deep(text):
        raise ValueError("the JSON is nested too deeply")
