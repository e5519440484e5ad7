"""Inspect an application's classes and methods without needing the names in their annotations.

A type annotation may name a class that is defined later, or is imported only under ``TYPE_CHECKING``.
``inspect`` evaluates annotations by default, and raises ``NameError`` for such a name.
"""

import inspect
from annotationlib import Format, get_annotations
from collections.abc import Callable, Collection


def signature_of(function: Callable[..., object]) -> inspect.Signature:
    return inspect.signature(function, annotation_format=Format.FORWARDREF)


def annotated_names(cls: type) -> Collection[str]:
    """Return the names that the body of ``cls`` annotates."""
    return get_annotations(cls, format=Format.FORWARDREF)
