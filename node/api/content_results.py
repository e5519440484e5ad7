"""The entries of folders, as ``ls`` returns them."""

import json

import msgspec
from msgspec import Struct, field

from node.api.content_request import FOLDER, ContentPath, name_text
from node.api.results import Result


class Entry(Result, frozen=True, kw_only=True):
    """A file, a folder or a symbolic link. The methods that read content accept it as their path."""

    name: str
    """Bytes that are not UTF-8 are surrogates, as in :func:`os.fsdecode`."""
    path: str
    """``/ipfs/CID/a/b``, with the CID of the pin."""
    cid: str
    kind: str
    """``file``, ``folder`` or ``symlink``."""
    size_bytes: int | None = field(default=None, name="size")
    """The length of a file."""
    target: str | None = None
    """The text of a link."""


class _Node(Struct):
    cid: str
    kind: str
    name: str = ""
    size: int | None = None
    target: str | None = None
    entries: list[_Node] = []


def listing_from_json(body: bytes, path: ContentPath) -> list[Entry]:
    """Return a folder's entries, or else the one entry at ``path``; raises ValueError."""
    try:
        # The decoder of msgspec refuses the surrogates in names that are not UTF-8.
        found = msgspec.convert(json.loads(body), _Node)
    except (msgspec.ValidationError, RecursionError) as error:
        raise ValueError(str(error)) from error
    if found.kind == FOLDER:
        folder = str(path)
        return [_entry(each, each.name, f"{folder}/{each.name}") for each in found.entries]
    return [_entry(found, name_text(path.names[-1]) if path.names else path.cid, str(path))]


def _entry(node: _Node, name: str, path: str) -> Entry:
    return Entry(
        name=name, path=path, cid=node.cid, kind=node.kind, size_bytes=node.size, target=node.target
    )
