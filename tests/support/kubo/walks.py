"""The commands ``refs`` and ``dag/export`` of the model of Kubo. Both walk a DAG depth first."""

from __future__ import annotations

import math
from contextlib import suppress
from typing import TYPE_CHECKING

from node.errors import IPFSError
from node.ipfs.car import Block
from node.ipld.car_writer import encode_header, encode_section
from pinstate.cid import cid_text, raw_sha256_cid
from tests.support.kubo.blocks import has_long_hash, is_intact, is_raw, links_of, node_cid
from tests.support.kubo.blockstore import MissingBlock, Panic

if TYPE_CHECKING:
    from tests.support.kubo.model import Answers, KuboModel, Request

_OFFLINE_HINT = " (currently offline, perhaps retry without the offline flag)"


async def refs(kubo: KuboModel, request: Request) -> Answers:
    """Kubo reads a block before it lists the link to it, also without ``recursive``."""
    form = "<src> -> <dst>" if request.flag("edges") else request.query.get("format", "<dst>")
    max_depth = float(request.query.get("max-depth", math.inf)) if request.flag("recursive") else 1
    seen: set[bytes] = set()
    for root in request.cids:
        waiting = [(b"", root, 0)]
        try:
            while waiting:
                parent, cid, depth = waiting.pop()
                if parent and cid in seen and request.flag("unique"):
                    continue
                read = kubo.read_linked if parent else kubo.read
                links = links_of(cid, await read(cid, request))
                if parent:
                    seen.add(cid)
                    text = form.replace("<src>", cid_text(parent)).replace("<dst>", cid_text(cid))
                    yield {"Ref": text, "Err": ""}
                if links and depth != max_depth:
                    await kubo.request_together(links, request)
                    waiting += [(cid, link, depth + 1) for link in reversed(links)]
        except IPFSError as error:
            yield {"Ref": "", "Err": str(error)}


async def export(kubo: KuboModel, request: Request) -> Answers:
    """Yield the pieces of a CAR. The hash of the root is not checked."""
    [root] = request.cids
    block = await kubo.read(root, request)
    yield encode_header(root)
    try:
        links = links_of(root, block)
    except IPFSError as error:
        raise IPFSError(f"root blk load failed: {error}") from None
    yield encode_section(Block(root, block))
    seen: set[bytes] = set()
    waiting = [(f"Links/{n}/Hash", cid) for n, cid in enumerate(links)]
    while waiting:
        path, cid = waiting.pop(0)
        if cid in seen:
            continue
        seen.add(cid)
        kubo.export_depth = max(kubo.export_depth, path.count("Links"))
        try:
            block = await kubo.read(cid, request)
            links = links_of(cid, block)
            yield encode_section(Block(cid, block))
            _check_hash(cid, block)
        except IPFSError as error:
            raise IPFSError(
                f'walk failed: error traversing node at "{path}": could not load link '
                f'"{cid_text(cid)}": {error}{_OFFLINE_HINT * isinstance(error, MissingBlock)}'
            ) from None
        waiting[:0] = [(f"{path}/Links/{n}/Hash", link) for n, link in enumerate(links)]


async def export_local(kubo: KuboModel, request: Request) -> Answers:
    """Check no hash, and silently leave out each block that cannot be read or decoded.

    Kubo walks a shared block once for each path to it, but writes it once. A denylist applies only to
    the root.
    """
    waiting, written = list(request.cids), set()
    kubo.load(waiting[0])
    yield encode_header(waiting[0])
    while waiting:
        cid = waiting.pop()
        with suppress(IPFSError):
            block = kubo.load_file(cid)
            waiting += reversed(links_of(cid, block))
            if cid not in written:
                written.add(cid)
                yield encode_section(Block(cid, block))


def _check_hash(cid: bytes, block: bytes) -> None:
    if has_long_hash(cid):
        raise Panic(cid)
    if not is_intact(cid, block):
        actual = raw_sha256_cid(block) if is_raw(cid) else node_cid(block)
        raise IPFSError(
            f"hash mismatch!  {cid_text(actual)} (actual) != {cid_text(cid)} (expected)"
        )
