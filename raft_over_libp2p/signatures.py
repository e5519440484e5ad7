"""Inspect an application's classes and methods without needing the names in their annotations.

A type annotation may name a class that is defined later, or is imported only under ``TYPE_CHECKING``.
``inspect`` evaluates annotations by default, and raises ``NameError`` for such a name.
"""

import inspect
from annotationlib import Format, get_annotations
from collections.abc import Callable, Collection
from types import SimpleNamespace
from typing import Any, get_type_hints


def signature_of(function: Callable[..., object]) -> inspect.Signature:
    return inspect.signature(function, annotation_format=Format.FORWARDREF)


def first_argument_type(function: Callable[..., object]) -> object:
    """Evaluate only the annotation of the first argument. Raises NameError if that one names no class."""
    first = next(iter(signature_of(function).parameters.values()))
    if first.annotation is first.empty:
        return Any
    alone = SimpleNamespace(
        __annotations__={first.name: first.annotation},
        __type_params__=getattr(function, "__type_params__", ()),
    )
    return get_type_hints(alone, getattr(inspect.unwrap(function), "__globals__", {}))[first.name]


def annotated_names(cls: type) -> Collection[str]:
    """Return the names that the body of ``cls`` annotates."""
    return get_annotations(cls, format=Format.FORWARDREF)
