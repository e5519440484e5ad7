"""Writes a DAG of any known codec, or a part of it, as a CAR file of version 1.

The parts are those of https://specs.ipfs.tech/http-gateways/trustless-gateway/. Invariants:

1. The blocks are in the order of a depth-first walk, after those of the path.
2. Unless duplicates are wanted, the links of each block are followed once, and no link is queued twice.
   So the work and the memory are in proportion to the stored DAG, however often it uses a block.
3. A block whose links cannot be found ends the export with an error.
4. CAR has no end mark. So each piece but the last ends within a block's section, and a reader notices an
   export that broke off, even if the transport does not tell.
"""

from collections import OrderedDict
from collections.abc import AsyncGenerator, Iterable, Iterator
from contextlib import aclosing, suppress
from dataclasses import dataclass
from itertools import chain, count, repeat
from typing import Final, Literal, TypeAlias

from node.ipfs.car import MAX_CID_BYTES, Block
from node.ipfs.hashes import inline_data
from node.ipfs.links import is_plain_leaf, links_in_steps
from node.ipld.car_writer import encode_header
from node.ipld.dag_pb import Link
from node.unixfs.dag import Dag, Item, memory_of
from node.unixfs.errors import BadDag
from node.unixfs.files import parts_within, pieces_of
from node.unixfs.folders import shard_links
from node.unixfs.paths import Resolved
from node.unixfs.recent import FINGERPRINT_BYTES, ServedLinks, fingerprint
from pinstate.cid import varint

DagScope: TypeAlias = Literal["block", "entity", "all"]
_Part: TypeAlias = Literal["nothing", "shards", "all"] | tuple[int, int]
"""What is wanted below a block. Two numbers are the start and the stop of a range of its bytes."""

MAX_COUNTED_BLOCKS: Final = 1_000_000
"""Maximum blocks with links. If duplicates are forbidden, the blocks without links count, too."""
_MAX_LEAVES: Final = 100_000
_SCARCE_LEAVES: Final = 5000
"""An export remembers this many blocks without links while memory is scarce."""
_MAX_NOTED_BYTES: Final = 1024 * 1024
"""With ``dag-scope=all``, only the links in this many bytes at the start of the CAR are cached. More would
evict the links that other clients need."""


@dataclass(frozen=True, slots=True)
class Selection:
    """Which blocks a CAR has."""

    scope: DagScope = "all"
    entity_bytes: tuple[int, int] = (0, -1)
    """The first and the last byte of a file, for the scope ``entity``. A negative one counts from the end."""
    has_duplicates: bool | None = None
    """With None, a block is repeated only if it has no links and the export has forgotten it."""
    is_trustless: bool = False
    """Whether the CAR has the blocks of the path, and no inline blocks, as a gateway's CAR does."""

    def part_of(self, item: Item) -> _Part:
        """Return what is wanted below ``item``. Raises ``BadDag``."""
        if self.scope == "entity" and item.is_broken_file:
            if self.entity_bytes != (0, -1):
                raise BadDag(item.cid, f"has no known ranges: {item.problem}")
            return "all"
        if self.scope == "entity" and item.kind == "file":
            size_bytes = item.size_bytes or 0
            first, last = (each + size_bytes if each < 0 else each for each in self.entity_bytes)
            start, stop = max(first, 0), min(last + 1, size_bytes)
            return (start, stop) if start < stop else "nothing"
        if self.scope == "entity" and item.kind == "folder":
            return "shards"
        return "all" if self.scope == "all" else "nothing"


async def export(dag: Dag, path: Resolved, selection: Selection) -> AsyncGenerator[bytes]:
    """Yield the CAR whose root is the item at the end of ``path``. Raises ``BadDag``."""
    if len(path.item.cid) > MAX_CID_BYTES:
        raise BadDag(path.item.cid, "is too long for the root of a CAR")
    unsent, sent_bytes = encode_header(path.item.cid), 0
    async with aclosing(_blocks(dag, path, selection)) as blocks:
        async for cid, data in blocks:
            if selection.is_trustless:
                if selection.scope != "all" or sent_bytes < _MAX_NOTED_BYTES:
                    await note_links(dag, cid, data)
                if inline_data(cid) is not None:
                    continue
            unsent += varint(len(cid) + len(data)) + cid[:1]
            for piece in chain([cid[1:]], pieces_of(data)):
                yield unsent
                unsent = piece
            sent_bytes += len(data)
    yield unsent


async def note_links(dag: Dag, cid: bytes, data: bytes) -> None:
    """Cache the links of a served block, so that clients can request them by their bare CIDs."""
    pinned, served = dag.blocks.pinned, dag.blocks.served
    if is_plain_leaf(cid, data) or served.use(key := fingerprint(pinned + cid)):
        return
    links: set[bytes] = set()
    # A block is served even if its links cannot be decoded.
    with suppress(ValueError), dag.scratch() as take:
        for link in links_in_steps(cid, data):
            if link:
                links.add(fingerprint(link))
                take(FINGERPRINT_BYTES)
            await dag.step()
        if links:
            served.keep(key, ServedLinks(pinned, links), FINGERPRINT_BYTES * len(links))


async def _blocks(dag: Dag, path: Resolved, selection: Selection) -> AsyncGenerator[Block]:
    for block in path.proof:
        yield block
    block, part = Block(path.item.cid, path.data), selection.part_of(path.item)
    seen, serials = _Seen(dag, block.cid, selection), count(step=bool(selection.has_duplicates))
    # With duplicates, each link has its own serial number. Otherwise equal links have the same key.
    pending = OrderedDict[tuple[bytes, _Part, int], Link]()
    dag.later.append(pending.values())
    while True:
        below = await _wanted_below(dag, block, part)
        is_new = seen.add(block.cid, part, has_links=bool(below))
        while below:
            link, part = below.pop()
            key = link.cid, part, next(serials)
            if (is_done := seen.is_done(link.cid)) or key in pending:
                dag.hold(block.cid, -memory_of([link]))
            if not is_done:
                pending[key] = link
                pending.move_to_end(key, last=False)
            await dag.step()
        if is_new:
            yield block
        if not pending:
            return
        (cid, part, _), link = pending.popitem(last=False)
        dag.hold(cid, -memory_of([link]))
        block = Block(cid, await dag.block(cid))


async def _wanted_below(dag: Dag, block: Block, part: _Part) -> list[tuple[Link, _Part]]:
    """Return the links of ``block`` that ``part`` needs. ``dag`` holds the memory of each."""
    wanted: list[tuple[Link, _Part]] = []
    if part == "all":
        links: Iterable[tuple[bytes | None, _Part]] = zip(links_in_steps(*block), repeat(part))
    elif part == "nothing":
        links = ()
    elif part == "shards":
        links = ((link.cid, part) for link in shard_links(await dag.decode(*block)))
    else:
        links = _ranges_below(await dag.decode(*block), *part)
    try:
        for cid, below in links:
            if cid:
                wanted.append((link := Link(b"", cid, 0), below))
                dag.hold(block.cid, memory_of([link]))
            await dag.step()
    except ValueError as error:
        problem = f"cannot be exported, because its links are unknown: {error}"
        raise BadDag(block.cid, problem) from error
    return wanted


def _ranges_below(file: Item, start: int, stop: int) -> Iterator[tuple[bytes, _Part]]:
    if file.kind != "file":
        raise BadDag(file.cid, "is no valid part of a file, but a file links to it")
    for link, begin, end in parts_within(file, start, stop):
        yield link.cid, "all" if start <= begin and end <= stop else (start - begin, stop - begin)


class _Seen:
    """The blocks that an export has visited."""

    def __init__(self, dag: Dag, root: bytes, selection: Selection) -> None:
        self._memory = dag.blocks.memory
        self._root = root
        self._has_duplicates = selection.has_duplicates
        self._count = 0
        self._done: set[bytes] = set()
        self._leaves: set[bytes] = set()
        """Sent blocks without links. This set is cleared when it grows too large."""
        self._cut: set[bytes] = set()
        """Sent blocks whose links were followed only for a byte range. A later visit may need the others."""

    def is_done(self, cid: bytes) -> bool:
        """Tell whether the walk can skip ``cid`` with all blocks below it."""
        return (key := fingerprint(cid)) in self._done or key in self._leaves

    def add(self, cid: bytes, part: _Part, *, has_links: bool) -> bool:
        """Record a visit of ``cid``. Return False if the block is a duplicate that the CAR omits."""
        is_counted = has_links or self._has_duplicates is False
        self._count += is_counted
        if self._count > MAX_COUNTED_BLOCKS:
            what = (
                "blocks, the limit of dups=n"
                if self._has_duplicates is False
                else "blocks with links"
            )
            raise BadDag(self._root, f"expands to more than {MAX_COUNTED_BLOCKS:,} {what}")
        if self._has_duplicates or self.is_done(cid):
            return bool(self._has_duplicates)
        if len(self._leaves) >= (_SCARCE_LEAVES if self._memory.is_scarce else _MAX_LEAVES):
            self._memory.add(-FINGERPRINT_BYTES * len(self._leaves))
            self._leaves.clear()
        is_new = (key := fingerprint(cid)) not in self._cut
        whole = self._done if is_counted else self._leaves
        (self._cut if isinstance(part, tuple) else whole).add(key)
        self._memory.add(FINGERPRINT_BYTES)
        return is_new
