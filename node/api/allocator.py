"""The interface of allocators, which choose the holders of a pin."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import TypeAlias

from pinstate.pin import Pin


@dataclass(frozen=True, slots=True, kw_only=True)
class Candidate:
    """A member that can hold content now, with the metrics that it has published."""

    peer_id: str
    peername: str
    tags: Mapping[str, str]
    """The member's ``informer.tags.tags``, such as ``{"group": "default"}``."""
    free_bytes: int | None
    """None if the member publishes the size of its repository instead."""
    is_holder: bool
    """Whether the member holds the pin already, or the user named it. It is chosen in any case."""


Allocator: TypeAlias = Callable[[Pin, Sequence[Candidate]], Iterable[Candidate]]
"""Returns the candidates that may hold a pin, the best first.

The candidates arrive in the order of the default allocator. The peer takes as many as the pin's replication
factor asks for, and refuses the pin if there are too few. The function runs in the peer's thread, and must
not block. It is not called for a pin that is for all members.
"""
