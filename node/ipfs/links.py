"""Finds the links in a block, without asking the IPFS daemon."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from node.ipfs.blocks import codec_and_multihash
from node.ipfs.dag_pb import DAG_PB, link_cids
from pinstate.cid import check_cid_bytes, parse_cid

RAW: Final = 0x55
_DAG_CBOR, _DAG_JOSE, _DAG_JSON = 0x71, 0x85, 0x0129
_WITHOUT_LINKS: Final = frozenset({RAW, 0x51, 0x0200})
"""Raw data, plain CBOR and plain JSON."""
_JSON_LINK: Final = re.compile(rb'\{\s*"(?:\\?/|\\u002[fF])"\s*:\s*"([\w+/=-]+)"\s*\}')
# The major types of CBOR (RFC 8949) that are followed by data, and the tag of a CID.
_BYTES, _TEXT = 2, 3
_CID_TAG: Final = b"\xd8\x2a"
_LONG_ARGUMENTS: Final = {24: 1, 25: 2, 26: 4, 27: 8}


def links_of(cid: bytes, data: bytes) -> Iterator[bytes]:
    """Yield the CIDs in the block ``cid``. Yields none for an unknown codec, and stops at malformed data."""
    with suppress(ValueError):
        yield from filter(None, links_in_steps(cid, data))


def links_in_steps(cid: bytes, data: bytes) -> Iterator[bytes | None]:
    """Yield all CIDs in the block ``cid``, and None for other items, so that the caller can pause.

    Raises:
        ValueError: the codec is unknown or the data is malformed, so the block may have more links.

    """
    codec = codec_and_multihash(cid)[0]
    links: Iterator[bytes | None] = iter(())
    if codec == DAG_PB:
        links = link_cids(data)
    elif codec in {_DAG_CBOR, _DAG_JOSE}:
        links = _cbor_links(data)
    elif codec == _DAG_JSON:
        links = (parse_cid(found[1].decode()) for found in _JSON_LINK.finditer(data))
    elif codec not in _WITHOUT_LINKS:
        raise ValueError(f"its codec {codec:#x} is unknown")
    for link in links:
        if link is not None:
            check_cid_bytes(link)
        yield link


def _cbor_links(data: bytes) -> Iterator[bytes | None]:
    """Read one item after the other. Their nesting does not matter."""
    position, is_link, last_tag = 0, False, data.rfind(_CID_TAG)
    while position < len(data) and (is_link or position <= last_tag):
        follows_tag, is_link = is_link, data.startswith(_CID_TAG, position)
        major_type, argument = divmod(data[position], 32)
        start = position + 1
        position = start + _LONG_ARGUMENTS.get(argument, 0)
        if major_type in {_BYTES, _TEXT}:
            size_bytes = int.from_bytes(data[start:position]) if position > start else argument
            if follows_tag:
                yield data[position + 1 : position + size_bytes]  # A zero byte comes first.
            position += size_bytes
        yield None
