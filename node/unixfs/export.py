"""Writes a DAG of any known codec as a CAR file of version 1.

Invariants:

1. The links of each block are followed once. So the work is in proportion to the stored DAG, however
   often it uses a block. A block without links is repeated only if it was forgotten, which CAR allows.
2. A block whose links cannot be found ends the export with an error.
3. CAR has no end mark. So each piece but the last ends within a block's section, and a reader notices an
   export that broke off, even if the transport does not tell.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator
from typing import Final

from node.ipfs.car import encode_header
from node.ipfs.dag_pb import Link
from node.ipfs.links import links_in_steps
from node.unixfs.dag import Dag, fingerprint
from node.unixfs.errors import BadDag
from pinstate.cid import varint

MAX_LINKING_BLOCKS: Final = 1_000_000
"""Maximum blocks with links. An export needs about 80 bytes to remember each."""
_RECENT_BLOCKS: Final = 100_000


async def export(dag: Dag, root: bytes) -> AsyncGenerator[bytes]:
    """Yield the CAR of ``root`` and all blocks below it, depth first. Raises ``BadDag``."""
    followed: set[bytes] = set()
    recent: set[bytes] = set()
    cursors = [dag.cursor(root, [Link(b"", root, 0)])]
    unsent = [encode_header(root)]
    while cursors:
        cursor = cursors[-1]
        cid = cursor.links[cursor.position].cid
        data = await dag.next_block(cursor)
        if cursor.is_at_end:  # So a long chain of blocks needs no long stack.
            dag.release(cursors.pop())
        if fingerprint(cid) in followed:
            continue
        if len(recent) >= _RECENT_BLOCKS:
            recent.clear()
        if links := await _new_links(dag, cid, data, recent, followed):
            followed.add(fingerprint(cid))
            if len(followed) > MAX_LINKING_BLOCKS:
                raise BadDag(root, f"has more than {MAX_LINKING_BLOCKS:,} blocks with links")
            cursors.append(dag.cursor(cid, links))
        yield b"".join([*unsent, varint(len(cid) + len(data)), cid[:1]])
        unsent = [cid[1:], data]
    yield b"".join(unsent)


async def _new_links(
    dag: Dag, cid: bytes, data: bytes, recent: set[bytes], followed: set[bytes]
) -> list[Link]:
    """Return the links of a block that are in neither set, and add them to ``recent``."""
    links = []
    try:
        for link in links_in_steps(cid, data):
            if link and (key := fingerprint(link)) not in recent and key not in followed:
                recent.add(key)
                links.append(Link(b"", link, 0))
            await dag.step()
    except ValueError as error:
        raise BadDag(cid, f"cannot be exported, because its links are unknown: {error}") from error
    return links
