"""Runs an upload, and yields the lines of its response in the form of IPFS Cluster's ``POST /add``.

Many clients cannot read trailers, and take the last CID of a response for the stored root. So a
response contains no CID at all until the whole upload has succeeded. Only progress is sent earlier.
"""

import re
from collections.abc import AsyncGenerator
from contextlib import aclosing
from pathlib import Path
from typing import Final

import trio
from starlette.types import Scope

from node.account.space import GuardedBody
from node.api.upload import Upload
from node.blocks.upload_content import MissingBlocks
from node.content.transfer.uploads import Stored
from node.errors import IPFSError
from node.http.backend import Backend
from node.http.body import BodyStream
from node.http.errors import EXPECTED_ERRORS, APIError, Failure
from node.http.json_objects import JSONObject, with_error_line
from node.http.option_changes import OptionChanges
from node.http.request_notes import note_subject
from node.http.upload.held_lines import HeldLines
from node.http.upload.request import UploadRequest
from node.ipfs.car_import import import_car
from node.ipfs.commands import short_question
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.damaged_files import setting_unreadable_aside
from node.ipfs.importer import Imported, Progress, import_files
from node.ipfs.multipart import BadUpload
from pinstate.cid import cid_text
from raft_over_libp2p.raft.single_error import single_error

_CHECK_AFTER_S: Final = 0.1
"""How long an upload may produce no output before the IPFS daemon is probed. A small file takes less."""
_CID: Final = re.compile(r"\b(Qm\w{44}|ba[a-z2-7]{30,})\b")


class Uploader:
    """Stores uploads for any of the APIs."""

    def __init__(self, backend: Backend) -> None:
        self._uploads = backend.content.uploads
        self._room = backend.content.upload_room
        self._ipfs = backend.ipfs
        self._account = backend.account
        self._pins = backend.pins
        self._scratch_folder = backend.scratch_folder

    async def store(
        self,
        request: UploadRequest,
        content_type: str,
        body: BodyStream | Upload,
        changes: OptionChanges | None = None,
        scope: Scope | None = None,
    ) -> AsyncGenerator[list[JSONObject]]:
        """Store the multipart ``body``, then yield a line for each file and folder.

        A line has ``name``, ``cid``, ``size`` and ``allocations``, and that of a CAR has ``bytes``, too.
        A line of progress has ``name``, ``bytes`` and a null ``cid``. A number that is zero is omitted.
        The log's line about the HTTP request ``scope`` names the roots.
        """
        self._pins.check_may_write()
        # Users repair damaged copies with --keep-options, so that must work in a full cluster, too.
        may_heal, is_full = bool(changes and changes.keeps), not self._account.has_room
        if not may_heal:
            await self._room.check(request.pin, body.expected_bytes, is_local=request.is_local)
        reservation = await self._room.make_room(body.expected_bytes)
        is_exempt = may_heal and self._account.is_at_floor
        pieces = GuardedBody(body, self._account, reservation, is_exempt=is_exempt)
        car = CarBlocks(self._ipfs, self._scratch_folder)
        held = HeldLines[tuple[int, JSONObject]](self._scratch_folder)
        items: AsyncGenerator[Imported | Progress] = (
            import_car(self._ipfs, pieces, content_type, car.add)
            if request.is_car
            else import_files(self._ipfs, pieces, content_type, request.importing)
        )
        roots: list[bytes] = []
        async with aclosing(car), aclosing(held), aclosing(items):
            async with self._room.uploading(reservation), setting_unreadable_aside(self._ipfs):
                # The space is released before the holders get the blocks, because they may be slow.
                with self._ipfs.activity.putting(), self._account.holding(reservation):
                    item = await self._first_of(items)
                    while item is not None:
                        if isinstance(item, Progress) and request.is_streamed:
                            yield [_to_json(item)]
                        else:
                            await held.add((len(roots), _to_json(item)))
                        if isinstance(item, Imported) and item.is_root:
                            roots.append(item.cid)
                            self._ipfs.activity.block_bytes += item.car_bytes or item.size_bytes
                        item = await anext(items, None)
                if may_heal and is_full and not all(map(self._pins.find, roots)):
                    await self._room.check(request.pin, is_local=request.is_local, waits=False)
                note_subject(scope or {}, *map(cid_text, roots))
                stored = await self._distribute(
                    request, roots, car if request.is_car else None, changes
                )
            async with aclosing(held.pages()) as pages:
                async for page in pages:
                    for root, line in page:
                        if line["cid"]:
                            line["allocations"] = list(map(str, stored[root].holders))
                            if changes and line["cid"] == stored[root].pin.cid_text:
                                line.update(changes.report(stored[root].pin))
                    yield [line for _, line in page]

    async def _distribute(
        self,
        request: UploadRequest,
        roots: list[bytes],
        car: CarBlocks | None,
        changes: OptionChanges | None,
    ) -> list[Stored]:
        def count_blocks(count: int) -> None:
            # ``import_car`` has already counted the blocks of a CAR, which may hold only part of a DAG.
            if car is None:
                self._ipfs.activity.blocks += count

        try:
            return await self._uploads.store(
                roots,
                request.pin,
                is_local=request.is_local,
                is_pinned=request.is_pinned,
                unpinned_blocks=car,
                is_imported=car is None,
                note_blocks=count_blocks,
                amend=await changes.prepare(roots, request.timeout_s) if changes else None,
                timeout_s=request.timeout_s,
            )
        except MissingBlocks as error:
            if car is not None and request.is_pinned:
                await car.check_not_at_fault(error)
            raise

    async def _first_of(
        self, items: AsyncGenerator[Imported | Progress]
    ) -> Imported | Progress | None:
        """Return the first item.

        If the item is late, probe the IPFS daemon. Otherwise a hung daemon would be noticed only after
        minutes.
        """
        item, failure = None, None

        async def check_daemon() -> None:
            nonlocal failure
            await trio.sleep(_CHECK_AFTER_S)
            try:
                with short_question():
                    await self._ipfs.identity()
            except IPFSError as error:
                # Saved, not raised: if the upload fails too, the upload's error wins.
                failure = error
                nursery.cancel_scope.cancel()

        with single_error():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(check_daemon)
                item = await anext(items, None)
                nursery.cancel_scope.cancel()
        if failure is not None:
            raise failure
        return item


class CarBlocks:
    """The blocks of one CAR on this peer's IPFS daemon. This is a ``BlockSource`` that ignores the root.

    A CAR may hold only a part of a DAG, and a walk from the root would not find its blocks. So the
    upload records each CID here.
    """

    def __init__(self, ipfs: IPFSDaemon, scratch_folder: Path) -> None:
        self._ipfs = ipfs
        self._cids = HeldLines[str](scratch_folder)
        self._count = 0

    async def add(self, cid: bytes) -> None:
        """Append a block, or raise ``APIError`` if there is no room for its CID."""
        await self._cids.add(cid.hex())
        self._count += 1

    async def blocks(self, _root: bytes, /) -> AsyncGenerator[tuple[bytes, bytes]]:
        """Yield the CID and data of each block. A missing one is an error."""
        async with aclosing(self._cids.pages()) as pages:
            async for page in pages:
                for cid in map(bytes.fromhex, page):
                    yield cid, await self._ipfs.get_block(cid)

    async def check_complete(self, _root: bytes, /) -> int:
        """Return the number of blocks, or raise ``IPFSError`` if the daemon has lost one."""
        if not await self._is_intact():
            raise IPFSError("the IPFS daemon no longer has all blocks of the CAR")
        return self._count

    async def check_not_at_fault(self, error: MissingBlocks) -> None:
        """Raise ``BadUpload`` if the DAG is incomplete although the daemon has lost no block of the CAR."""
        if await self._is_intact():
            raise BadUpload(
                "the CAR and this peer's IPFS daemon do not contain the whole DAG. If it is split, send "
                f"the other CARs to this peer first, with no-pin=true: {error.reason}"
            ) from error

    async def _is_intact(self) -> bool:
        async with aclosing(self._cids.pages()) as pages:
            async for page in pages:
                if not await self._ipfs.has_blocks(list(map(bytes.fromhex, page))):
                    return False
        return True

    async def aclose(self) -> None:
        """Remove the temporary file that holds the CIDs, if there is one."""
        await self._cids.aclose()


def with_failure(batches: AsyncGenerator[list[JSONObject]]) -> AsyncGenerator[list[JSONObject]]:
    """Return ``batches`` with the CIDs in any error shortened.

    If the response has begun when the error occurs, its last line reports the error.
    """

    def report(error: Exception) -> tuple[list[JSONObject], Exception]:
        return [{"name": "", "cid": None, **Failure.of(error).to_json()}], error

    return with_error_line(_shortening_cids(batches), report)


async def _shortening_cids(
    batches: AsyncGenerator[list[JSONObject]],
) -> AsyncGenerator[list[JSONObject]]:
    """Shorten the CIDs in an error, because a client may take any CID in the response for a success."""
    try:
        async with aclosing(batches):
            async for batch in batches:
                yield batch
    except EXPECTED_ERRORS as cause:
        failure = Failure.of(cause)
        message = _CID.sub(lambda cid: f"...{cid[0][-6:]}", failure.message)
        raise APIError(
            failure.status, message, headers=failure.headers, outcome=failure.outcome
        ) from cause


def _to_json(item: Imported | Progress) -> JSONObject:
    """Return ``api.AddedOutput`` of IPFS Cluster, which omits a number that is zero."""
    if isinstance(item, Progress):
        line: JSONObject = {"name": item.name, "cid": None, "bytes": item.read_bytes}
    else:
        line = {"name": item.name, "cid": cid_text(item.cid)}
        line |= {"bytes": item.car_bytes, "size": item.size_bytes}
    return {key: value for key, value in line.items() if value != 0}
