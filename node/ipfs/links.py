"""Finds the links in a block, without asking the IPFS daemon."""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from node.ipfs.blocks import codec_and_multihash
from node.ipld.dag_pb import DAG_PB, link_cids
from pinstate.cid import check_cid_bytes, parse_cid, read_varint

RAW: Final = 0x55
DAG_CBOR, _DAG_JOSE, DAG_JSON = 0x71, 0x85, 0x0129
_WITHOUT_LINKS: Final = frozenset({RAW, 0x51, 0x0200})
"""Raw data, plain CBOR and plain JSON."""
_JSON_LINK: Final = re.compile(rb'\{\s*"(?:\\?/|\\u002[fF])"\s*:\s*("[^"]*")[\s,]*\}')
_SIGNED: Final = re.compile(rb"\xa2\x67payload\x58(.)", re.DOTALL)
"""The usual start of a signed DAG-JOSE block, up to the length of its payload."""
# Major types of CBOR (RFC 8949).
BYTES, TEXT, LIST, MAP, TAG = 2, 3, 4, 5, 6
CID_TAG: Final = 42
_INDEFINITE: Final = 31
_LONG_ARGUMENTS: Final = {24: 1, 25: 2, 26: 4, 27: 8}
GIT_RAW: Final = 0x78
_GIT_CID_PREFIX: Final = bytes([1, GIT_RAW, 0x11, 20])
"""Git links by SHA-1."""
_GIT_START: Final = re.compile(rb"(blob|tree|commit|tag) \d+\0")
_TREE_ENTRY: Final = re.compile(rb"\d+ [^\0]*\0(.{20})", re.DOTALL)
_HEADER_LINKS: Final = {
    b"commit": re.compile(rb"^(?:tree|parent|mergetag object) (.*)", re.MULTILINE),
    b"tag": re.compile(rb"^object (.*)", re.MULTILINE),
}
_UNUSUAL_HEADER: Final = re.compile(rb"\A\n|\r|\n(tree|object) |^.{4000}", re.MULTILINE)
"""Matches the headers in which Kubo may find other links than this module, such as very long lines."""


def links_in_steps(cid: bytes, data: bytes) -> Iterator[bytes | None]:
    """Yield all CIDs in the block ``cid``, and None for other items, so that the caller can pause.

    Raises:
        ValueError: the codec is unknown or the data is malformed, so the block may have more links.

    """
    codec = codec_and_multihash(cid)[0]
    links: Iterator[bytes | None] = iter(())
    if codec == DAG_PB:
        links = link_cids(data)
    elif codec == DAG_CBOR:
        links = _cbor_links(data)
    elif codec == _DAG_JOSE:
        links = _jose_links(data)
    elif codec == DAG_JSON:
        links = json_links(data)
    elif codec == GIT_RAW:
        links = _git_links(data)
    elif codec not in _WITHOUT_LINKS:
        raise ValueError(f"its codec {codec:#x} is unknown")
    for link in links:
        if link is not None:
            check_cid_bytes(link)
        yield link


def is_plain_leaf(cid: bytes, data: bytes, block_bytes: int = 0) -> bool:
    """Tell whether a block has no links, because it is raw, or is DAG-PB with only the field ``Data``.

    With ``block_bytes``, the size of the whole block, ``data`` may be only its first bytes.
    """
    if (codec := codec_and_multihash(cid)[0]) == DAG_PB and data.startswith(b"\x0a"):
        with suppress(ValueError):
            size_bytes, start = read_varint(data, 1)
            return start + size_bytes == (block_bytes or len(data))
    return codec == RAW


def json_links(data: bytes) -> Iterator[bytes]:
    """Yield the links in DAG-JSON, or raise ValueError."""
    return (parse_cid(json.loads(found[1])) for found in _JSON_LINK.finditer(data))


def _jose_links(data: bytes) -> Iterator[bytes | None]:
    """The payload of a signature is a CID without a tag, and a pin follows it."""
    if signed := _SIGNED.match(data):
        yield data[signed.end() : signed.end() + ord(signed[1])]
    elif b"payload" in data:
        raise ValueError("its signed payload has an unusual encoding")
    yield from _cbor_links(data)


def _cbor_links(data: bytes) -> Iterator[bytes | None]:
    """Read one item after the other. Their nesting does not matter."""
    # The number of a tag may have leading zeros.
    position, follows_tag, last_tag = 0, False, max(map(data.rfind, (b"\xd8\x2a", b"\x00\x2a")))
    while position < len(data) and (follows_tag or position <= last_tag):
        major_type, argument, position = cbor_head(data, position)
        argument = argument or 0  # The parts of a string without a length are items of their own.
        if follows_tag and major_type == BYTES:
            yield data[position + 1 : position + argument]  # A zero byte comes first.
        if major_type in {BYTES, TEXT}:
            position += argument
        follows_tag = major_type == TAG and argument == CID_TAG
        yield None


def cbor_head(data: bytes, position: int) -> tuple[int, int | None, int]:
    """Return the major type of an item, its value or length if it states one, and where its head ends."""
    major_type, argument = divmod(data[position], 32)
    start = position + 1
    if size_bytes := _LONG_ARGUMENTS.get(argument):
        return major_type, int.from_bytes(data[start : start + size_bytes]), start + size_bytes
    return major_type, None if argument == _INDEFINITE else argument, start


def _git_links(data: bytes) -> Iterator[bytes]:
    """Yield the CIDs in a Git object, or raise ValueError."""
    if not (start := _GIT_START.match(data)):
        raise ValueError("it is no Git object")
    kind, position = start[1], start.end()
    if kind in _HEADER_LINKS:
        header = data[position:].partition(b"\n\n")[0]
        if _UNUSUAL_HEADER.search(header):
            raise ValueError("its Git header is unusual")
        for line in _HEADER_LINKS[kind].finditer(header):
            yield _GIT_CID_PREFIX + bytes.fromhex(line[1].decode())
    while kind == b"tree" and position < len(data):
        if not (entry := _TREE_ENTRY.match(data, position)):
            raise ValueError("its Git tree is malformed")
        yield _GIT_CID_PREFIX + entry[1]
        position = entry.end()
