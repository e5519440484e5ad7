"""Finds the links in a Git object, which is a block with the codec ``git-raw``."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

GIT_RAW: Final = 0x78
_CID_PREFIX: Final = bytes([1, GIT_RAW, 0x11, 20])
"""Git links by SHA-1."""
_START: Final = re.compile(rb"(blob|tree|commit|tag) \d+\0")
_TREE_ENTRY: Final = re.compile(rb"\d+ [^\0]*\0(.{20})", re.DOTALL)
_HEADER_LINKS: Final = {
    b"commit": re.compile(rb"^(?:tree|parent|mergetag object) (.*)", re.MULTILINE),
    b"tag": re.compile(rb"^object (.*)", re.MULTILINE),
}
_UNUSUAL_HEADER: Final = re.compile(rb"\A\n|\r|\n(tree|object) |^.{4000}", re.MULTILINE)
"""Matches the headers in which Kubo may find other links than this module, such as very long lines."""


def git_links(data: bytes) -> Iterator[bytes]:
    """Yield the CIDs in an object, or raise ValueError."""
    if not (start := _START.match(data)):
        raise ValueError("it is no Git object")
    kind, position = start[1], start.end()
    if kind in _HEADER_LINKS:
        header = data[position:].partition(b"\n\n")[0]
        if _UNUSUAL_HEADER.search(header):
            raise ValueError("its Git header is unusual")
        for line in _HEADER_LINKS[kind].finditer(header):
            yield _CID_PREFIX + bytes.fromhex(line[1].decode())
    while kind == b"tree" and position < len(data):
        if not (entry := _TREE_ENTRY.match(data, position)):
            raise ValueError("its Git tree is malformed")
        yield _CID_PREFIX + entry[1]
        position = entry.end()
