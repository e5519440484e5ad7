"""Finds the pins that make up a sharded file, which only Go peers create.

The meta pin of such a file refers to its cluster DAG, a block that links to the shards. The cluster
DAG and each shard have a pin of their own. With more than ``MAX_LINKS`` shards the cluster DAG is
indirect: its root links to blocks without a pin, and these link to the shards.
"""

import re
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from functools import partial
from typing import Final

import trio

from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.daemon import IPFSDaemon
from node.pinset.search import PinIndex, PinSearch
from pinstate.cid import cid_text
from pinstate.pin import NANOSECONDS_PER_S, Pin, PinType
from pinstate.state import PinState

MAX_LINKS: Final = 5984
"""Links in one block of a cluster DAG (``sharding.MaxLinks`` in IPFS Cluster)."""
READ_BLOCK_S: Final = 10.0
"""How long the IPFS daemon may search for a block of a cluster DAG."""
UPLOAD_PAUSE_S: Final = 600
"""An upload counts as running for this long after it has pinned a part. Go pins the root last."""
_PART_NAME: Final = re.compile(r"(?P<file>.*)-(shard-[0-9]+|clusterDAG)", re.DOTALL)
_SHARD_NAME: Final = re.compile(r"(?P<file>.*)-shard-(?P<number>[0-9]{1,18})", re.DOTALL)


async def parts_of(
    meta_pin: Pin, state: PinState, index: PinIndex, ipfs: IPFSDaemon, *, force: bool = False
) -> list[Pin]:
    """Return the pins of ``state`` that only the file of ``meta_pin`` needs: shards, then cluster DAG.

    Remove them in this order, and ``meta_pin`` last. Then a removal that was interrupted can be
    repeated. A file that was added with several shard sizes has a cluster DAG for each.

    This reads the cluster DAGs of all files, because no pin says which other files contain a shard.
    With ``force``, a file whose own cluster DAG is lost has no parts.

    Raises:
        IPFSError: the cluster DAG of this or another file cannot be read.

    """
    own: dict[bytes, Pin] = {}
    async with aclosing(_pins_of_type(index, PinType.CLUSTER_DAG)) as dags:
        async for dag in dags:
            if dag.reference == meta_pin.cid or dag.cid == meta_pin.reference:
                own[dag.cid] = dag
    shards: dict[bytes, Pin] = {}
    try:
        for dag in own.values():
            shards |= await _shards_of(dag, state, index, ipfs)
    except IPFSError as error:
        if force and not isinstance(error, IPFSUnavailable):
            return []
        raise
    async with aclosing(_pins_of_type(index, PinType.CLUSTER_DAG)) as dags:
        async for dag in dags:
            if shards and dag.cid not in own:
                for shared in await _shards_of(dag, state, index, ipfs):
                    shards.pop(shared, None)
    return [*sorted(shards.values(), key=lambda shard: _place_of(shard)[1]), *own.values()]


async def root_of(part: Pin, state: PinState, index: PinIndex, ipfs: IPFSDaemon) -> Pin | None:
    """Return the meta pin of a file that contains ``part``, a shard or a cluster DAG.

    Raises:
        IPFSError: ``part`` is a shard, and the cluster DAG of some meta pin cannot be read.

    """

    def find(kind: PinType, cid: bytes | None) -> Pin | None:
        return pin if (pin := state.get(cid)) and pin.type == kind else None

    seen: set[bytes] = set()
    async with aclosing(_pins_of_type(index, PinType.META, PinType.CLUSTER_DAG)) as pins:
        async for pin in pins:
            # A root needs its shards even if the pinset lacks its cluster DAG.
            is_root = pin.type == PinType.META
            root = pin if is_root else find(PinType.META, pin.reference)
            dag = Pin(cid=pin.reference or b"", reference=pin.cid) if is_root else pin
            if root is None or not dag.cid or dag.cid in seen:
                continue
            seen.add(dag.cid)
            cids = [dag.cid]
            if part.type == PinType.SHARD:
                read_links = partial(_links_of, ipfs, dag)
                cids += await list_shards(dag, partial(find, PinType.SHARD), read_links)
            if part.cid in cids:
                return root
    return None


async def may_be_uploading(part: Pin, index: PinIndex, now_ns: int) -> bool:
    """Tell whether an upload with the file name of ``part`` has recently pinned a part."""
    if (own := _PART_NAME.fullmatch(part.name)) is None:
        return False
    async with aclosing(_pins_of_type(index, PinType.SHARD, PinType.CLUSTER_DAG)) as pins:
        async for pin in pins:
            is_recent = abs(now_ns - (pin.timestamp or 0)) < UPLOAD_PAUSE_S * NANOSECONDS_PER_S
            if (
                is_recent
                and (name := _PART_NAME.fullmatch(pin.name))
                and name["file"] == own["file"]
            ):
                return True
    return False


async def needed_parts(meta_pin: Pin, state: PinState, ipfs: IPFSDaemon) -> list[bytes]:
    """Return the CIDs of all shards of a sharded file, and that of its cluster DAG.

    The result includes CIDs that are missing in ``state``.

    Raises:
        IPFSError: the cluster DAG cannot be read.

    """
    dag = state.get(meta_pin.reference or b"")
    if dag is None:
        return [meta_pin.reference or meta_pin.cid]
    return [*await list_shards(dag, state.get, partial(_links_of, ipfs, dag)), dag.cid]


async def list_shards(
    dag: Pin,
    find_pin: Callable[[bytes], Pin | None],
    read_links: Callable[[bytes], Awaitable[list[bytes]]],
) -> list[bytes]:
    """Return the CIDs of the shards in the cluster DAG ``dag``. ``read_links`` reads one of its blocks."""
    links = await read_links(dag.cid)
    if any(map(find_pin, links)):
        return links
    return [cid for link in links for cid in await read_links(link)]


async def _pins_of_type(index: PinIndex, *types: PinType) -> AsyncGenerator[Pin]:
    """Yield each pin of these types at least once.

    A search misses a pin that is written meanwhile, for example by a move. The shards of that file would
    seem unneeded. So further searches look for newer pins, until there are none.
    """
    newest_ms: int | None = None
    while True:
        search = PinSearch(types=frozenset(types), after_ms=newest_ms)
        async with aclosing(index.find(search)) as pages:
            async for page in pages:
                for hit in page:
                    newest_ms = max(hit.created_ms, newest_ms or hit.created_ms)
                    yield hit.pin
        if newest_ms == search.after_ms:
            return


async def _is_known_indirect(dag: Pin, index: PinIndex) -> bool:
    """Tell whether the file of ``dag`` has a shard whose number a direct cluster DAG cannot have."""
    file = dag.name.removesuffix("-clusterDAG")
    search = PinSearch(name_prefix=f"{file}-shard-", types=frozenset({PinType.SHARD}))
    async with aclosing(index.find(search)) as pages:
        async for page in pages:
            places = (_place_of(hit.pin) for hit in page)
            if any(name == file and number >= MAX_LINKS for name, number in places):
                return True
    return False


def _place_of(shard: Pin) -> tuple[str, int]:
    """Return the name of the file that ``shard`` was made for, and its number in that file."""
    name = _SHARD_NAME.fullmatch(shard.name)
    return (name["file"], int(name["number"])) if name else ("", 0)


async def _shards_of(
    dag: Pin, state: PinState, index: PinIndex, ipfs: IPFSDaemon
) -> dict[bytes, Pin]:
    is_indirect: bool | None = None

    async def read_links(cid: bytes) -> list[bytes]:
        nonlocal is_indirect
        if cid == dag.cid:
            return await _links_of(ipfs, dag, cid)
        # Either the DAG is indirect, or all its shards were removed, and their blocks may be gone.
        if is_indirect is None:
            is_indirect = await _is_known_indirect(dag, index)
        return await _links_of(ipfs, dag, cid, is_needed=is_indirect)

    cids = await list_shards(dag, state.get, read_links)
    return {pin.cid: pin for pin in map(state.get, cids) if pin and pin.type == PinType.SHARD}


async def _links_of(
    ipfs: IPFSDaemon, dag: Pin, cid: bytes, *, is_needed: bool = True
) -> list[bytes]:
    """Return the links of a block of ``dag``. Only a needed block is fetched from other peers."""
    file = cid_text(dag.reference or dag.cid)
    problem = f"cannot read block {cid_text(cid)}, which lists the shards of {file}"
    try:
        with trio.move_on_after(READ_BLOCK_S):
            return await ipfs.links(cid, is_offline=not is_needed)
    except IPFSUnavailable as error:
        raise IPFSUnavailable(f"{problem}: {error}") from error
    except IPFSError as error:
        if not is_needed:
            return []
        raise IPFSError(f"{problem}: {error}") from error
    raise IPFSError(f"{problem}: no IPFS peer provided it in {READ_BLOCK_S:g} s")
