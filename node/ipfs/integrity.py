"""The commands of an IPFS daemon that find missing and altered blocks."""

import re
from collections import Counter
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing, suppress
from functools import cached_property
from typing import Final

import trio

from node.errors import IPFSError
from node.ipfs.checked_reads import Fault, Flaw
from node.ipfs.commands import checked, suppress_unless_outage
from node.ipfs.walk import Leaves, WalkCommands
from node.ipld.dag_pb import linked_bytes
from node.manual_pages import page_for_clients
from node.rpc.causes import WRONG_HASH
from pinstate.cid import cid_texts, parse_cid

__all__ = ["ALTERED_ADVICE", "Fault", "Flaw", "IntegrityCommands", "stated_bytes"]

ALTERED_ADVICE: Final = (
    "run `raft-node pin verify`, and repeat the upload with --keep-options; "
    f"if that fails, too, remove the block: see {page_for_clients('docs/guide/troubleshooting.md')}"
)
"""For an upload that meets an altered block. Kubo overwrites no block."""
_SMALL_DAGS_BYTES: Final = 2 * 1024 * 1024
"""The most block data that one call of :meth:`IntegrityCommands.sizes_of_small` reads."""
_SMALL_DAG_LINKS: Final = 16
"""A DAG with more links gains little from sharing its requests with others."""
_CORRUPT: Final = re.compile(r"block (\w+) was corrupt \((.*)\)(, removed)?", re.DOTALL)
_VERIFY_COMPLETE: Final = "verify complete"


class IntegrityCommands(WalkCommands):
    """The part of ``IPFSDaemon`` that checks blocks. Nothing here uses the network."""

    can_verify = True
    """False if :meth:`find_fault` must not be called."""

    async def find_fault(self, root: bytes, *, is_recursive: bool) -> Fault | None:
        """Read all blocks that a pin of ``root`` covers, and return the first faulty one.

        The blocks of a managed Kubo are durable afterwards. A read alone may come from the kernel's cache.

        Raises:
            IPFSError: a block cannot be read for another reason than damage.

        """
        size_bytes = 0
        async with self.durably(), aclosing(self.walk(root, Leaves.CHECK)) as visits:
            async for cid, found in visits:
                if isinstance(found, Flaw):
                    return Fault(cid, found)
                if not is_recursive:
                    return None
                size_bytes += len(found)
        self.sized.send(root, size_bytes)
        return None

    async def whole_among(self, roots: Sequence[bytes]) -> set[bytes]:
        """Return those of ``roots`` that are small and whole. Use :meth:`find_fault` for the others."""
        async with self.durably():
            sizes = await self.sizes_of_small(roots)
        for root, size_bytes in sizes.items():
            self.sized.send(root, size_bytes)
        return set(sizes)

    async def sizes_of_small(self, roots: Sequence[bytes]) -> dict[bytes, int]:
        """Return the sizes of those of ``roots`` that are small and whole.

        One level of all DAGs is requested at once, which saves most of this peer's time for a small one.
        A DAG is left out early if its stated size does not fit, because its blocks would be read twice.
        """
        link_counts, intact_counts = Counter[bytes](), Counter[bytes]()
        blocks: dict[bytes, dict[bytes, int]] = {root: {} for root in roots}
        level, room_bytes = [(root, root) for root in dict.fromkeys(roots)], _SMALL_DAGS_BYTES
        while level and room_bytes > 0:
            bodies = await self.try_blocks([cid for _, cid in level], max_bytes=room_bytes)
            room_bytes -= sum(map(len, filter(None, bodies)))
            below, spare_bytes = [], room_bytes
            for (root, cid), data in zip(level, bodies, strict=False):
                if data is not None and await self.is_intact(cid, data):
                    links = await self.links_in(cid, data)
                    intact_counts[root] += 1
                    blocks[root][cid] = len(data)
                    link_counts[root] += len(links)
                    has_few_links = links and link_counts[root] <= _SMALL_DAG_LINKS
                    if has_few_links and (size_bytes := stated_bytes(data)) <= spare_bytes:
                        spare_bytes -= size_bytes
                        below += [(root, link) for link in links]
            level = below
        whole = [root for root in roots if intact_counts[root] == 1 + link_counts[root]]
        return {root: sum(blocks[root].values()) for root in whole}

    @cached_property
    def removal_lock(self) -> trio.Lock:
        """Lets only one task at a time check and remove blocks with a wrong hash.

        Without this lock, one task could remove a block that another task has just repaired.
        """
        return trio.Lock()

    async def altered_blocks(self, *, drops: bool) -> AsyncGenerator[bytes]:
        """Read the whole repository, and yield the blocks with a wrong hash. Their CIDs are all raw.

        With ``drops`` the daemon removes them, but also each block that it fails to read. The first such
        block is yielded, too, and then the command is stopped.

        Raises:
            IPFSError: a block cannot be read or removed.

        """
        query, is_complete = {"drop": "true"} if drops else {}, False
        try:
            async with self._http.post(
                "repo/verify", query, timeout_s=self._request_timeout_s
            ) as answers:
                while page := await answers.next_page():
                    for message in filter(None, [str(answer.get("Msg", "")) for answer in page]):
                        is_complete = message.startswith(_VERIFY_COMPLETE)
                        found = _CORRUPT.fullmatch(message)
                        if found and bool(found[3]) == drops:
                            with checked("repo/verify", message):
                                cid = parse_cid(found[1])
                            yield cid
                        if not is_complete:
                            _check_report(message, drops=drops)
        except IPFSError as error:
            if drops or not str(error).startswith(_VERIFY_COMPLETE):
                raise
        else:
            if not is_complete:
                raise IPFSError("`ipfs repo verify` ended without a result")

    async def are_pinned(self, cids: Sequence[bytes], *, raises_outage: bool = False) -> bool:
        """Tell with one call whether all ``cids`` are pinned recursively. False if in doubt.

        With ``raises_outage``, a daemon that does not answer causes ``IPFSUnavailable``.
        """
        texts = cid_texts(cids)
        with suppress_unless_outage() if raises_outage else suppress(IPFSError):
            query = {"arg": texts, "type": "recursive"}
            return await self._ask("pin/ls", query, lambda a: set(texts).issubset(a["Keys"].keys()))
        return False


def stated_bytes(data: bytes) -> int:
    """Return the size that a block states for all blocks below it, or 0."""
    with suppress(ValueError):  # Only DAG-PB states sizes.
        return linked_bytes(data)
    return 0


def _check_report(message: str, *, drops: bool) -> None:
    """Raise ``IPFSError`` unless ``repo/verify`` reports a wrong hash, and has done what it should."""
    found = _CORRUPT.fullmatch(message)
    if not found or found[2] != WRONG_HASH:
        raise IPFSError(f"`ipfs repo verify` reports more than wrong hashes: {message}")
    if drops and not found[3]:  # An old daemon ignores an unknown option.
        raise IPFSError("this IPFS daemon lacks `ipfs repo verify --drop`; upgrade it")
