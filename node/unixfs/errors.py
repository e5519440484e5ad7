"""The errors of reading a DAG. ``Blocks`` raises its own ones if it cannot get a block."""

from typing import Final

from node.errors import IPFSUnavailable
from pinstate.cid import cid_text

_SHOWN_BYTES: Final = 100


class NoSuchPath(Exception):
    """A folder has no entry of that name, or the path continues below something that is no folder."""


class NoMemory(IPFSUnavailable):
    """Other reads hold the memory that this one needs. It may succeed later, or at another member."""


class BadDag(Exception):
    """The DAG is malformed, exceeds a limit, or has no such form. No other member can read it either."""

    def __init__(self, cid: bytes, problem: str) -> None:
        """``problem`` continues a sentence whose subject is the block ``cid``."""
        super().__init__(cid[:_SHOWN_BYTES], problem)

    def __str__(self) -> str:
        cid, problem = self.args
        return f"{cid_text(cid)} {problem}"


def shown(name: bytes) -> str:
    """Return the start of an entry's name in quotes, without control characters."""
    return repr(name[:_SHOWN_BYTES].decode(errors="replace"))
