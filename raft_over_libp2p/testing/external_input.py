"""Detect that code reads a clock, random numbers or other input that differs between servers."""

from __future__ import annotations

import gc
import random
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any, Final

from raft_over_libp2p.testing.contract import ContractBroken

_CLOCK: Final = "use the time that apply receives"
_ELSEWHERE: Final = "let the caller put the value into the operation"
_ADVICE: Final = {
    **{
        f"time.{clock}{unit}": _CLOCK
        for clock in ("time", "monotonic", "perf_counter", "clock_gettime")
        for unit in ("", "_ns")
    },
    **dict.fromkeys(("datetime.now", "datetime.utcnow", "datetime.today", "date.today"), _CLOCK),
    **dict.fromkeys(("random", "posix.urandom", "posix.getpid", "_socket.gethostname"), _ELSEWHERE),
}
"""By the name of the built-in function."""


@contextmanager
def no_external_input() -> Iterator[None]:
    """Watch the built-in functions that the block calls. Logging may call any of them.

    A ``random.Random`` of the state machine's own is allowed, because its seed can be deterministic.

    Raises:
        ContractBroken: the block called one whose result differs between servers.

    """
    found: list[str] = []
    shared_generator: object = getattr(random.random, "__self__")  # noqa: B009 - not in the stubs

    def watch(frame: FrameType, event: str, function: Any) -> None:  # noqa: ANN401 - any built-in
        if event != "c_call" or frame.f_globals.get("__name__") == "logging":
            return
        name = ".".join(filter(None, (function.__module__, function.__qualname__)))
        name = "random" if function.__self__ is shared_generator else name
        if name in _ADVICE:
            found.append(f"apply called {name} at {_place(frame)}; {_ADVICE[name]}")

    previous, was_collecting = sys.getprofile(), gc.isenabled()
    gc.disable()  # A collection runs code of other libraries, such as a timer of Hypothesis.
    sys.setprofile(watch)
    try:
        yield
    finally:
        sys.setprofile(previous)
        if was_collecting:
            gc.enable()
    if found:
        raise ContractBroken(found[0])


def _place(frame: FrameType) -> str:
    """Return file and line of the innermost caller outside the standard library."""
    while frame.f_back and frame.f_globals.get("__name__") in sys.stdlib_module_names:
        frame = frame.f_back
    return f"{frame.f_code.co_filename}:{frame.f_lineno}"
