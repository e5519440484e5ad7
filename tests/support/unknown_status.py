"""Files of which the system cannot tell whether they exist."""

import errno
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest


@contextmanager
def failing_stat(path: Path, code: int = errno.EIO) -> Iterator[None]:
    """Let ``stat`` and ``lstat`` of ``path`` fail with the error ``code``, as on a damaged disk."""

    def failing(real: Callable[..., os.stat_result]) -> Callable[..., os.stat_result]:
        def call(given, **options) -> os.stat_result:
            if str(given) == str(path):
                raise OSError(code, os.strerror(code), str(path))
            return real(given, **options)

        return call

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "stat", failing(os.stat))
        patch.setattr(os, "lstat", failing(os.lstat))
        yield
