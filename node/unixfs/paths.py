"""Follows a path from a root, through folders and through DAG-CBOR and DAG-JSON.

Invariants:

1. A name is compared only with the names in a block. ``..`` and ``/`` have no meaning, and no symbolic
   link is followed. So a path leads only to blocks below its root.
2. A folder on the way may come from an earlier read. The block at the end is always fetched.
"""

from collections.abc import Sequence
from typing import NamedTuple

import trio

from node.ipfs.car import Block
from node.ipfs.documents import follow_in_steps, is_document
from node.unixfs.dag import Dag, Item
from node.unixfs.errors import BadDag, NoSuchPath, shown
from node.unixfs.folders import look_up


class Resolved(NamedTuple):
    """Where a path leads. A path that ends within a block leads to that block."""

    item: Item
    data: bytes
    """The block of ``item``."""
    roots: list[bytes]
    """The root, and for each name the block that it leads to."""
    proof: list[Block]
    """The blocks before ``item``, if they were asked for. A client checks the path with them."""


async def resolve(dag: Dag, root: bytes, names: Sequence[bytes], *, has_proof: bool) -> Resolved:
    """Follow ``names`` from ``root``. Raises ``NoSuchPath`` and ``BadDag``."""
    roots, proof = [root], []
    while rest := names[len(roots) - 1 :]:
        cid = roots[-1]
        if is_document(cid):
            passed = [Block(cid, await dag.block(cid))]
            reached = await _follow(dag, passed[0], rest)
        else:
            found, passed = await look_up(dag, cid, rest[0])
            reached = [found] if found else []
        roots += reached
        if roots[-1] != cid:
            kept = passed if has_proof else []
            dag.hold(cid, len(roots[-1]) + sum(len(block.data) for block in kept))
            proof += kept
        elif len(reached) < len(rest):
            parent = shown(names[len(roots) - 2]) if roots[1:] else "the root"
            if not passed:
                raise NoSuchPath(f"there is no {shown(rest[0])}, because {parent} is no folder")
            raise NoSuchPath(f"{parent} has no entry {shown(rest[len(reached)])}")
    data = await dag.block(roots[-1])
    return Resolved(await dag.decode(roots[-1], data), data, roots, proof)


async def _follow(dag: Dag, document: Block, names: Sequence[bytes]) -> list[bytes]:
    """Return the block that each name leads to, up to the first link or before the first missing name."""
    steps = follow_in_steps(*document, names)
    try:
        async with dag.blocks.memory.budget.decoding:
            began = trio.current_time()
            try:
                reached = next(steps)
            finally:
                # Decoding JSON blocks the event loop. Give other tasks as much time before the next block.
                await trio.sleep(trio.current_time() - began)
        while reached is None:
            await dag.step()
            reached = next(steps)
    except ValueError as error:
        raise BadDag(document.cid, f"cannot be searched for a name: {error}") from error
    within = [document.cid] * reached.names
    return [*within[1:], reached.link] if reached.link else within
