"""The commands of an IPFS daemon that find missing and altered blocks.

Kubo 0.42 behaves as follows:

- ``dag/export`` checks the hash of each block except the root. An empty root is a valid node without
  links, and an altered root may link to blocks that never existed.
- ``dag/export`` decodes a block before it checks the hash. So an altered block can cause any error.
- ``block/get`` checks no hash.

So an error of an export only names a suspect. A block is faulty only if a read of its own shows that.
"""

from __future__ import annotations

import re
from collections.abc import AsyncGenerator, Sequence
from contextlib import suppress
from enum import StrEnum
from functools import cached_property
from typing import Final, NamedTuple

import trio

from node.errors import IPFSError, IPFSUnavailable
from node.ipfs import hashes
from node.ipfs.blocks import BlockCommands, codec_and_multihash
from node.ipfs.car import MAX_BLOCK_BYTES, MAX_HEADER_BYTES
from node.ipfs.commands import checked
from pinstate.cid import cid_text, cid_texts, parse_cid, read_varint

ALTERED_ADVICE: Final = (
    "run `raft-node pin verify`, and repeat the upload; "
    "if that fails, too, remove the block (docs/troubleshooting.md)"
)
"""For an upload that meets an altered block. Kubo overwrites no block."""
_SMALL_DAGS_BYTES: Final = 2 * 1024 * 1024
"""Of all exports in one :meth:`IntegrityCommands.whole_among`."""
_REMOVE_BLOCK_S: Final = 30.0
"""The timeout for removing a block. Kubo first reads all pinned nodes, and may wait for a missing one."""
_WRONG_HASH: Final = "block in storage has different hash than requested"
_FAILED_LINK: Final = re.compile(r'could not load link "(\w+)"')
# The later alternatives are the errors of a block that `ipfs add --nocopy` left in a file.
_MISSING: Final = re.compile(
    r"ipld: could not find|block was not found locally|^open .*: no such file or directory$"
)
_ALTERED: Final = re.compile(f"{_WRONG_HASH}|^data in file did not match|^(unexpected )?EOF$")
# Go's texts for EIO, and for EBADMSG and EUCLEAN, with which file systems report a wrong checksum.
_IO_ERROR: Final = re.compile(r"(^|: )(input/output error|bad message|structure needs cleaning)$")
_REREADS: Final = 2
"""How often a block is read again after an I/O error."""
_OTHER_BLOCKS: Final = 64
"""If this many other blocks cannot be read either, the whole disk has failed."""
_CORRUPT: Final = re.compile(r"block (\w+) was corrupt \((.*)\)(, removed)?", re.DOTALL)
_VERIFY_COMPLETE: Final = "verify complete"


class Flaw(StrEnum):
    """What is wrong with a block."""

    MISSING = "is missing"
    ALTERED = "has a wrong hash"
    UNREADABLE = "cannot be read from the disk"
    """Each read of the block ends with an I/O error, while another block can be read."""
    UNKNOWN = "or one below it is missing or altered"
    """A store tells no more."""


class Fault(NamedTuple):
    """A block that makes a copy damaged."""

    cid: bytes
    flaw: Flaw

    def __str__(self) -> str:
        return f"block {cid_text(self.cid)} {self.flaw}"


class IntegrityCommands(BlockCommands):
    """The part of ``IPFSDaemon`` that checks blocks. Nothing here uses the network."""

    can_verify = True
    """False if :meth:`find_fault` must not be called."""
    _readable_cid = b""
    """The block that last showed that the disk works."""

    async def find_fault(self, root: bytes, *, is_recursive: bool) -> Fault | None:
        """Read all blocks that a pin of ``root`` covers, and return the first faulty one.

        Raises:
            IPFSError: a block cannot be read for another reason than damage.

        """
        if not is_recursive:
            return await self._first_fault([root])
        try:
            start = await self._http.read(
                "dag/export",
                {"arg": cid_text(root), "offline": "true"},
                timeout_s=self._request_timeout_s,
                keep_bytes=MAX_HEADER_BYTES + MAX_BLOCK_BYTES,
            )
        except IPFSUnavailable:
            raise
        except IPFSError as error:
            if fault := await self._first_fault([root, *_failed_link(str(error))]):
                return fault
            raise
        data = _first_block(start, root)
        if data is not None and await self.is_intact(root, data):
            return None
        if fault := await self._first_fault([root]):
            return fault
        raise IPFSError("the IPFS daemon's export does not begin with the root block")

    async def whole_among(self, roots: Sequence[bytes]) -> set[bytes]:
        """Return those of ``roots`` that are small and whole. Use :meth:`find_fault` for the others.

        All exports are requested at once, which saves most of this peer's time for a small one.
        """
        queries = [{"arg": text, "offline": "true"} for text in cid_texts(roots)]
        cars = await self._http.read_each(
            "dag/export", queries, timeout_s=self._request_timeout_s, max_bytes=_SMALL_DAGS_BYTES
        )
        whole = set()
        for root, car in zip(roots, cars, strict=False):
            data = _first_block(car, root) if car else None
            if data is not None and await self.is_intact(root, data):
                whole.add(root)
        return whole

    async def _first_fault(self, cids: Sequence[bytes]) -> Fault | None:
        for cid in cids:
            if isinstance(found := await self.read_checked(cid), Flaw):
                return Fault(cid, found)
        return None

    async def read_checked(self, cid: bytes) -> bytes | Flaw:
        """Return the data of a block if it has the right hash, and otherwise what is wrong with it.

        Raises:
            IPFSError: the read failed for a reason that is no damage of this block.

        """
        for _ in range(1 + _REREADS):
            try:
                return await self._read_once(cid)
            except IPFSUnavailable:
                raise
            except IPFSError as error:
                if not (_IO_ERROR.search(str(error)) and await self._can_read_other_than(cid)):
                    raise
        return Flaw.UNREADABLE

    async def _can_read_other_than(self, cid: bytes) -> bool:
        """Tell whether the disk returns some other block. This writes nothing, so the disk may be full.

        Kubo always stores another block: the root folder of ``ipfs files``.
        """

        async def can_read(other: bytes) -> bool:
            if codec_and_multihash(other)[1] != codec_and_multihash(cid)[1]:
                with suppress(IPFSError):
                    await self.get_block(other)
                    self._readable_cid = other
                    return True
            return False

        if self._readable_cid and await can_read(self._readable_cid):
            return True
        with suppress(IPFSError), trio.move_on_after(self._request_timeout_s):
            for other in await self.some_blocks(_OTHER_BLOCKS):
                if await can_read(other):
                    return True
        return False

    async def _read_once(self, cid: bytes) -> bytes | Flaw:
        try:
            data = await self.get_block(cid)
        except IPFSUnavailable:
            raise
        except IPFSError as error:
            if _MISSING.search(str(error)):
                return Flaw.MISSING
            if _ALTERED.search(str(error)):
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

    @cached_property
    def removal_lock(self) -> trio.Lock:
        """Lets only one task at a time check and remove blocks with a wrong hash.

        Without this lock, one task could remove a block that another task has just repaired.
        """
        return trio.Lock()

    async def remove_if_altered(self, cid: bytes) -> None:
        """Read a block, and remove it if it has a wrong hash. Raise ``IPFSError`` if a pin prevents that."""
        with trio.move_on_after(_REMOVE_BLOCK_S):
            async with self.removal_lock:
                if await self.read_checked(cid) is Flaw.ALTERED:
                    await self.remove_block(cid)
            return
        raise IPFSError(f"the IPFS daemon has not removed the block in {_REMOVE_BLOCK_S:g} s")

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

    async def are_pinned(self, cids: Sequence[bytes]) -> bool:
        """Tell with one call whether all ``cids`` are pinned recursively. False if in doubt."""
        texts = cid_texts(cids)
        with suppress(IPFSError):
            query = {"arg": texts, "type": "recursive"}
            return await self._ask("pin/ls", query, lambda a: a["Keys"].keys() >= set(texts))
        return False


def _check_report(message: str, *, drops: bool) -> None:
    """Raise ``IPFSError`` unless ``repo/verify`` reports a wrong hash, and has done what it should."""
    found = _CORRUPT.fullmatch(message)
    if not found or found[2] != _WRONG_HASH:
        raise IPFSError(f"`ipfs repo verify` reports more than wrong hashes: {message}")
    if drops and not found[3]:  # An old daemon ignores an unknown option.
        raise IPFSError("this IPFS daemon lacks `ipfs repo verify --drop`; upgrade it")


def _failed_link(error: str) -> list[bytes]:
    """Return the block at which an export stopped. The path before it may contain any text."""
    with suppress(ValueError):
        return [parse_cid(text) for text in _FAILED_LINK.findall(error)[-1:]]
    return []


def _first_block(car: bytes, cid: bytes) -> bytes | None:
    """Return the data of the first block in the start of a CAR, if that block is ``cid`` and complete."""
    with suppress(ValueError):
        header_bytes, start = read_varint(car, 0)
        section_bytes, start = read_varint(car, start + header_bytes)
        if car.startswith(cid, start) and start + section_bytes <= len(car):
            return car[start + len(cid) : start + section_bytes]
    return None
