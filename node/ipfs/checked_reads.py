"""Reads one block from the IPFS daemon, and tells its flaw or its links. ``block/get`` checks no hash."""

from collections.abc import Iterator
from contextlib import suppress
from enum import StrEnum
from typing import Final, NamedTuple

import msgspec
import trio

from node.errors import Cause, IPFSError
from node.ipfs import hashes
from node.ipfs.blocks import BlockCommands, codec_and_multihash
from node.ipfs.commands import suppress_unless_outage
from node.ipfs.http_client import AnswerTooLarge
from node.ipfs.links import is_plain_leaf, json_links, links_in_steps
from pinstate.cid import cid_text

MAX_CHECKED_BYTES: Final = 32 * 1024 * 1024
"""The largest block that a walk reads. IPFS daemons cannot exchange a block of over 4 MiB."""
_STEPS_AT_ONCE: Final = 512
"""Other tasks run after this many items of a block are decoded."""
_REREADS: Final = 2
"""How often a block is read again after an I/O error."""
_OTHER_BLOCKS: Final = 64
"""How many other blocks are tried after an I/O error. If none can be read, the whole disk has failed."""


class Flaw(StrEnum):
    """What is wrong with a block."""

    MISSING = "is missing"
    ALTERED = "has a wrong hash"
    UNREADABLE = "cannot be read from the disk"
    """Each read of the block ends with an I/O error, while another block can be read."""
    UNKNOWN = "or one below it is missing or altered"
    """A store has reported damage. Stores do not say which block is affected."""


class Fault(NamedTuple):
    """A block that makes a copy damaged."""

    cid: bytes
    flaw: Flaw

    def __str__(self) -> str:
        return f"block {cid_text(self.cid)} {self.flaw}"


class CheckedReads(BlockCommands):
    """The part of ``IPFSDaemon`` that checks single blocks. Nothing here uses the network."""

    _readable_cid = b""
    """The block that last showed that the disk works."""

    async def read_checked(self, cid: bytes) -> bytes | Flaw:
        """Return the data of a block if it has the right hash, and otherwise what is wrong with it.

        Raises:
            IPFSError: the read failed for a reason that is no damage of this block.

        """
        for _ in range(1 + _REREADS):
            try:
                return await self._read_once(cid)
            except IPFSError as error:
                if not (Cause.IO_ERROR in error.causes and await self._can_read_other_than(cid)):
                    raise
        return Flaw.UNREADABLE

    async def _can_read_other_than(self, cid: bytes) -> bool:
        """Tell whether the disk returns some other block. This writes nothing, so the disk may be full.

        Kubo always stores another block: the root folder of ``ipfs files``.
        """

        async def can_read(other: bytes) -> bool:
            if codec_and_multihash(other)[1] != codec_and_multihash(cid)[1]:
                with suppress_unless_outage():
                    await self.get_block(other)
                    self._readable_cid = other
                    return True
            return False

        if self._readable_cid and await can_read(self._readable_cid):
            return True
        with suppress_unless_outage(), trio.move_on_after(self._request_timeout_s):
            for other in await self.some_blocks(_OTHER_BLOCKS):
                if await can_read(other):
                    return True
        return False

    async def _read_once(self, cid: bytes) -> bytes | Flaw:
        try:
            data = await self.get_block(cid)
        except AnswerTooLarge:  # No caller can use so much data, but a wrong hash is still damage.
            for body in await self.try_blocks([cid], max_bytes=MAX_CHECKED_BYTES):
                if body and not await self.is_intact(cid, body):
                    return Flaw.ALTERED
            raise
        except IPFSError as error:
            if Cause.BLOCK_MISSING in error.causes:
                return Flaw.MISSING
            if Cause.BLOCK_ALTERED in error.causes:
                return Flaw.ALTERED
            raise
        return data if await self.is_intact(cid, data) else Flaw.ALTERED

    async def is_intact(self, cid: bytes, data: bytes) -> bool:
        """Tell whether ``data`` has the hash in ``cid``.

        For an unknown hash function, the daemon stores ``data`` under its true hash, without a pin.
        """
        if hashes.can_check(cid):
            return hashes.is_intact(cid, data)
        return await self.put_like(cid, data) == [cid]

    async def links_in(self, cid: bytes, data: bytes) -> list[bytes]:
        """Return all links that a pin follows from the block ``cid``, whose intact data is ``data``.

        If this peer cannot decode the block, the daemon decodes its own copy.

        Raises:
            IPFSError: the links are unknown.

        """
        if is_plain_leaf(cid, data):
            return []
        with suppress(ValueError):
            return await _collect(links_in_steps(cid, data))
        # ``refs`` would fail at a missing link, and a list that a proxy has cut short would look whole.
        query = {"arg": cid_text(cid), "offline": "true"}
        bodies = await self._http.read_each(
            "dag/get", [query], timeout_s=self._request_timeout_s, max_bytes=MAX_CHECKED_BYTES
        )
        # The daemon decodes an altered copy, too.
        if (
            bodies
            and bodies[0]
            and [data] == await self.try_blocks([cid], max_bytes=MAX_CHECKED_BYTES)
        ):
            with suppress(ValueError, RecursionError):
                # Decoding fails if the answer was cut short.
                msgspec.json.decode(bodies[0], type=msgspec.Raw)
                return await _collect(json_links(bodies[0]))
        raise IPFSError(
            f"the IPFS daemon cannot decode block {cid_text(cid)}, so its links are unknown"
        )


async def _collect(steps: Iterator[bytes | None]) -> list[bytes]:
    links = []
    for count, link in enumerate(steps, 1):
        if link:
            links.append(link)
        if count % _STEPS_AT_ONCE == 0:
            await trio.lowlevel.checkpoint()
    return links
