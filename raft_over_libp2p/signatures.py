"""Inspect an application's classes and methods without needing the names in their annotations.

Since Python 3.14, an annotation may name a class that is defined later, or only for type checkers.
``inspect`` evaluates annotations by default, and raises ``NameError`` for such a name.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Collection
from typing import Final

_FORWARDREF: Final = 3
"""``annotationlib.Format.FORWARDREF``, which leaves unknown names unevaluated (PEP 749)."""


def signature_of(function: Callable[..., object]) -> inspect.Signature:
    if sys.version_info >= (3, 14):
        return inspect.signature(function, annotation_format=_FORWARDREF)
    return inspect.signature(function)


def annotated_names(cls: type) -> Collection[str]:
    """Return the names that the body of ``cls`` annotates."""
    if sys.version_info >= (3, 14):
        return inspect.get_annotations(cls, format=_FORWARDREF)
    return inspect.get_annotations(cls)
