"""Support for the deprecated forms of ``Pin`` and ``LogOp``."""

import dataclasses
import inspect
import warnings
from functools import cache

from msgspec import Struct


def warn_deprecated(form: str, replacement: str, level: int = 3) -> None:
    """Warn at the caller of the deprecated method."""
    warnings.warn(f"{form} is deprecated; use {replacement}", DeprecationWarning, stacklevel=level)


class DataclassFields:
    """A ``__dataclass_fields__`` that lets ``dataclasses.replace`` and ``fields`` take a struct.

    Other callers do not see the attribute. Otherwise ``asdict`` and serialisers would start to take
    apart the pins in an application's own dataclasses.
    """

    def __get__(self, instance: Struct | None, owner: type[Struct]) -> object:
        frame, function, level = inspect.currentframe(), "", 3
        while frame and (frame := frame.f_back) and frame.f_globals is vars(dataclasses):
            function, level = frame.f_code.co_name, level + 1
        if function not in {"replace", "fields"}:
            raise AttributeError("__dataclass_fields__")
        form = f"dataclasses.{function} on a {owner.__name__}"
        warn_deprecated(form, f"msgspec.structs.{function}", level)
        return _fields(owner.__struct_fields__)


@cache
def _fields(names: tuple[str, ...]) -> object:
    twin = dataclasses.make_dataclass("Twin", names)
    return {field.name: field for field in dataclasses.fields(twin)}
