"""The deprecated arguments of ``MemoryCluster``."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial, wraps
from typing import Any, Final, TypeVar, cast

from raft_over_libp2p.deprecation import warn_deprecated
from raft_over_libp2p.raft.raft import Raft

Init = TypeVar("Init", bound=Callable[..., None])

_OLD: Final = (
    "nursery",
    "network",
    "state_machine",
    "codec",
    "config",
    "seed",
    "failures",
    "tracer",
)


def accept_codec_and_config(init: Init) -> Init:
    """Let the constructor also take the arguments ``_OLD``. Their number tells the forms apart."""

    @wraps(init)
    def either_form(self: object, *args: Any, **named: Any) -> None:  # noqa: ANN401
        if len(args) + len(named) != len(_OLD):
            return init(self, *args, **named)
        named.update(zip(_OLD, args, strict=False))
        if named.pop("tracer") is not None:
            raise TypeError("the argument tracer was removed; use Raft.observe")
        warn_deprecated("MemoryCluster(codec, config)", "memory_cluster")
        codec, config = named.pop("codec"), named.pop("config")
        open_raft = partial(Raft.open, codec=codec, config=config, sync_inline=True)
        return init(self, open_raft=open_raft, **named)

    return cast("Init", either_form)
