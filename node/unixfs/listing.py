"""Describes an item as JSON, with the entries of a folder."""

from __future__ import annotations

import json
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Final

from node.api.content_request import name_text
from node.ipfs.blocks import codec_and_multihash
from node.ipfs.dag_pb import Link
from node.ipfs.links import RAW
from node.unixfs.dag import Dag, Item
from node.unixfs.folders import entries_by_block
from pinstate.cid import cid_text

_MAX_RAW_BYTES: Final = 4 * 1024 * 1024


async def listing(dag: Dag, item: Item, *, has_entries: bool) -> AsyncGenerator[bytes]:
    """Yield the JSON of ``item`` in pieces, with one entry on each line. Raises ``BadDag``.

    A byte of a name that is not UTF-8 becomes a lone surrogate, as with Python's ``os.fsdecode``.
    """
    yield b'%b,"entries":[' % _encode(_fields(item))[:-1]
    separator = b"\n"
    if item.kind == "folder" and has_entries:
        async with aclosing(entries_by_block(dag, item)) as lists:
            async for links in lists:
                cursor = dag.cursor(item.cid, [link for link in links if not _tells_size(link)])
                for link in links:
                    fields: dict[str, object]
                    if _tells_size(link):
                        fields = {
                            "cid": cid_text(link.cid),
                            "kind": "file",
                            "size": link.size_bytes,
                        }
                        await dag.step()
                    else:
                        fields = _fields(await dag.next_item(cursor))
                    yield separator + _encode({"name": name_text(link.name), **fields})
                    separator = b",\n"
                dag.release(cursor)
    yield b"]}\n"


def _tells_size(link: Link) -> bool:
    """Tell whether ``link`` states the size of a raw block, which is then not fetched, as in ``ipfs ls``."""
    return 0 < link.size_bytes <= _MAX_RAW_BYTES and codec_and_multihash(link.cid)[0] == RAW


def _fields(item: Item) -> dict[str, object]:
    target = {"target": name_text(item.data)} if item.kind == "symlink" else {}
    return {"cid": cid_text(item.cid), "kind": item.kind, "size": item.size_bytes, **target}


def _encode(fields: dict[str, object]) -> bytes:
    return json.dumps(fields, separators=(",", ":")).encode()
