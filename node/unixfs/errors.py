"""The errors of reading a DAG. ``Blocks`` raises its own ones if it cannot get a block."""

from __future__ import annotations

from typing import Final

from pinstate.cid import cid_text

_SHOWN_BYTES: Final = 100


class NoSuchPath(Exception):
    """A folder has no entry of that name, or the path continues below something that is no folder."""


class BadDag(Exception):
    """The DAG is malformed, exceeds a limit, or has no such form. No other member can read it either."""

    def __init__(self, cid: bytes, problem: str) -> None:
        """``problem`` continues a sentence whose subject is the block ``cid``."""
        super().__init__(cid, problem)

    def __str__(self) -> str:
        cid, problem = self.args
        return f"{cid_text(cid[:_SHOWN_BYTES])} {problem}"


def shown(name: bytes) -> str:
    """Return the start of an entry's name in quotes, without control characters."""
    return repr(name[:_SHOWN_BYTES].decode(errors="replace"))
