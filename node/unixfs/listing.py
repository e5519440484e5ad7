"""Describes an item as JSON, with the entries of a folder."""

import json
import sys
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Final, NamedTuple

from node.api.content_request import name_text
from node.ipfs.blocks import codec_and_multihash
from node.ipfs.links import RAW
from node.ipld.dag_pb import Link
from node.unixfs.dag import Dag, Item
from node.unixfs.folders import entries_by_block
from pinstate.cid import cid_text

_MAX_RAW_BYTES: Final = 4 * 1024 * 1024


class Page(NamedTuple):
    """A part of a folder's entries. Their order is that of the DAG, so it is the same for each request."""

    offset: int
    limit: int


async def listing(
    dag: Dag, item: Item, *, has_entries: bool, page: Page | None = None
) -> AsyncGenerator[bytes]:
    """Yield the JSON of ``item`` in pieces, with one entry on each line. Raises ``BadDag``.

    A byte of a name that is not UTF-8 becomes a lone surrogate, as with Python's ``os.fsdecode``.
    With ``page``, no block of another entry is read.
    """
    yield b'%b,"entries":[' % _encode(_fields(item))[:-1]
    start, stop = (page.offset, page.offset + page.limit) if page else (0, sys.maxsize)
    separator, seen = b"\n", 0
    if item.kind == "folder" and has_entries:
        async with aclosing(entries_by_block(dag, item)) as lists:
            async for all_links in lists:
                links = all_links[max(start - seen, 0) : stop - seen]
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
                    if page and fields["kind"] == "folder":
                        fields["stated_size"] = link.size_bytes
                    yield separator + _encode({"name": name_text(link.name), **fields})
                    separator = b",\n"
                dag.release(cursor)
                if (seen := seen + len(all_links)) > stop:
                    break
    yield b'],"more":%b}\n' % (b"true" if seen > stop else b"false") if page else b"]}\n"


def _tells_size(link: Link) -> bool:
    """Tell whether ``link`` states the size of a raw block, which is then not fetched, as in ``ipfs ls``."""
    return 0 < link.size_bytes <= _MAX_RAW_BYTES and codec_and_multihash(link.cid)[0] == RAW


def _fields(item: Item) -> dict[str, object]:
    target = {"target": name_text(item.data)} if item.kind == "symlink" else {}
    return {"cid": cid_text(item.cid), "kind": item.kind, "size": item.size_bytes, **target}


def _encode(fields: dict[str, object]) -> bytes:
    return json.dumps(fields, separators=(",", ":")).encode()
