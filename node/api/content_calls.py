"""The methods of a cluster that read content."""

import io
import os
import threading
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Final, TypeAlias, cast

from node import limits
from node.api.calls import Calls, reading
from node.api.content_file import RangeFile
from node.api.content_request import FILE, FOLDER, ContentHead, ContentPath, ContentRequest
from node.api.content_results import Entry, listing_from_json
from node.api.content_target import Target
from node.api.content_threads import LoopReader
from node.api.errors import InvalidRequest, NotDone, Unavailable, Unsupported
from node.api.pin_query import CIDLike
from node.api.without_loop import run_now

ContentAnswer: TypeAlias = tuple[ContentHead, AsyncIterator[bytes]]

MAX_READ_BYTES: Final = 256 * 1024 * 1024
"""The default of ``max_bytes`` in ``read``."""
_WRITE_BYTES: Final = 1024 * 1024
"""A download collects this much for each write, which may need a worker thread."""
_DISCARD_S: Final = 0.1
"""A cancelled download waits this long for the removal of its files."""


class ContentCalls(Calls):
    """Reads the files and folders below the roots in the pinset."""

    async def read(
        self, path: CIDLike, *, max_bytes: int = MAX_READ_BYTES, timeout_s: float | None = None
    ) -> bytes:
        """Return the content of a file.

        Args:
            path: ``CID``, ``CID/a/b`` or ``/ipfs/CID/a/b``, or a result such as a ``Pin`` or an ``Entry``.
                The CID must be in the pinset.
            max_bytes: A larger file is refused. The default is 256 MiB.
            timeout_s: The longest time without progress. The whole call may take any time. By default,
                a call may first wait 600 s behind the other reads of this peer or client.

        Raises:
            NotFound: the CID is not in the pinset, or nothing has that path.
            InvalidRequest: the path names a folder or a link.
            Unavailable: no holder or no daemon delivers all of the content.
            Unsupported: only Go daemons or those of an earlier release answer.

        """
        if type(max_bytes) is not int or max_bytes < 0:
            raise InvalidRequest(f"max_bytes must be an int from 0, not {max_bytes!r:.40}")
        request = ContentRequest(_path_of(path))
        async with self._answer(request, timeout_s) as (head, chunks):
            check_is_file(request.path, head.kind)
            if (head.body_bytes or 0) > max_bytes:
                raise NotDone(
                    f"{request.path} has {head.body_bytes} bytes, and max_bytes is {max_bytes}. "
                    "Raise max_bytes, or use open_file or download"
                )
            return await _joined(chunks, max_bytes)

    async def open_file(
        self, path: CIDLike, *, timeout_s: float | None = None
    ) -> io.BufferedReader:
        """Return a file that can seek, for example for ``zipfile``. It fetches only what is read.

        The file's methods block, and raise the errors of :meth:`read`. If an event loop has opened the
        file, use it in a worker thread: a read in the loop's own thread raises RuntimeError.
        ``path`` and ``timeout_s`` are as in :meth:`read`.
        """
        place = _path_of(path)
        async with self._answer(ContentRequest(place, "json"), timeout_s) as (head, chunks):
            check_is_file(place, head.kind)
            entries = _listing(await _joined(chunks, limits.MAX_CLIENT_ITEM_BYTES), place)
        size_bytes = entries[0].size_bytes if entries else None
        if size_bytes is None or size_bytes < 0:
            raise Unavailable(f"the daemon tells no size of {place}")
        # Only a cluster in an event loop needs another thread for a blocking call.
        has_loop = await self._run_blocking(threading.get_ident) != threading.get_ident()
        run = LoopReader().run if has_loop else lambda read: run_now(read())

        async def fetch(span: range) -> bytes:
            async with self._answer(ContentRequest(place, span=span), timeout_s) as (_, chunks):
                return await _joined(chunks, len(span))

        file = RangeFile(str(place), size_bytes, lambda span: run(partial(fetch, span)))
        return io.BufferedReader(file)

    async def download(
        self,
        path: CIDLike,
        target: str | os.PathLike[str],
        *,
        force: bool = False,
        car: bool = False,
        progress: Callable[[int, int | None], object] | None = None,
        timeout_s: float | None = None,
    ) -> Path:
        """Save a file, a link or a whole folder as ``target``, and return that path when it is durable.

        Nothing has its final name before the whole download is complete.

        Args:
            path: As in :meth:`read`.
            target: Becomes the file or folder itself. Its parent must exist.
            force: Replace an existing file. An existing folder gets the entries of the content, and keeps
                its others. No folder is replaced by a file.
            car: Save the DAG as one CAR file. This also works for content that is no file or folder.
            progress: Is called with the bytes received so far, and with their total, or None. For a large
                tree, the total is an estimate until the last call.
            timeout_s: The longest time without progress. A daemon may take 600 s by default to measure
                a folder.

        Raises:
            NotDone: the target exists or cannot be written, or as in :meth:`read`. It is unchanged.
            OutcomeUnknown: the disk failed while the complete download got its final names.

        """
        place, saved = _path_of(path), Target(target, force=force, is_car=car)
        self._call_s(timeout_s)
        save = partial(self._save, saved, progress or (lambda _done, _total: None))
        is_cancelled = False
        try:
            await self._run_blocking(saved.check)
            request = ContentRequest(place, "car" if car else "")
            async with self._answer(request, timeout_s) as answer:
                is_tar = not car and answer[0].kind != FILE
                if not is_tar:
                    await save(answer, is_tar=False)
            if is_tar:
                long_s = self._left_s(self._deadline(timeout_s, is_long=True))
                async with self._answer(ContentRequest(place, "tar"), timeout_s, long_s) as answer:
                    await save(answer, is_tar=True)
            await self._run_blocking(saved.commit)
        except BaseException as error:
            is_cancelled = not isinstance(error, Exception)
            raise
        finally:
            await self._discard(saved, is_cancelled=is_cancelled)
        return saved.path

    async def ls(self, path: CIDLike, *, timeout_s: float | None = None) -> list[Entry]:
        """Return the entries of a folder. For a file or a link, return its own entry.

        The arguments and errors are those of :meth:`read`.
        """
        place = _path_of(path)
        async with self._answer(ContentRequest(place, "json"), timeout_s) as (_, chunks):
            body = await _joined(chunks, limits.MAX_CLIENT_ANSWER_BYTES)
        return await self._run_blocking(partial(_listing, body, place))

    @asynccontextmanager
    async def _answer(
        self, request: ContentRequest, timeout_s: float | None, head_s: float | None = None
    ) -> AsyncIterator[ContentAnswer]:
        """Yield the head and the bytes of an answer. The bytes end with an error unless all have come."""
        pause_s = self._call_s(timeout_s)
        turn_s = self._left_s(self._deadline(timeout_s, is_long=True))
        answer = self._content(request, turn_s, head_s or pause_s, pause_s)
        with reading():
            async with aclosing(answer) as items:
                head = cast("ContentHead", await anext(items))
                async with aclosing(_counted(head, cast("AsyncIterator[bytes]", items))) as chunks:
                    yield head, chunks

    async def _save(
        self,
        saved: Target,
        progress: Callable[[int, int | None], object],
        answer: ContentAnswer,
        *,
        is_tar: bool,
    ) -> None:
        head, chunks = answer
        await self._run_blocking(partial(saved.begin, head, is_tar=is_tar))
        pieces: list[bytes] = []
        done_bytes = written_bytes = 0

        def report() -> None:
            # An estimate stays above the received bytes, so that it never looks like the end.
            estimate = max(head.stated_bytes, done_bytes + 1) if head.stated_bytes else None
            progress(done_bytes, estimate if head.body_bytes is None else head.body_bytes)

        report()
        async for chunk in chunks:
            pieces.append(chunk)
            done_bytes += len(chunk)
            if done_bytes - written_bytes >= _WRITE_BYTES:
                await self._run_blocking(partial(saved.write, pieces))
                pieces, written_bytes = [], done_bytes
            report()
        if head.body_bytes is None:
            progress(done_bytes, done_bytes)
        await self._run_blocking(partial(saved.write, pieces))

    async def _discard(self, saved: Target, *, is_cancelled: bool) -> None:
        try:
            if not is_cancelled:
                await self._run_blocking(saved.discard)
        finally:
            if not saved.is_discarded:
                # A cancelled task cannot await, and the removal of a large tree must not block its loop.
                remover = threading.Thread(target=saved.discard, name="discard", daemon=False)
                remover.start()
                remover.join(_DISCARD_S)

    def _content(
        self,
        request: ContentRequest,  # noqa: ARG002
        turn_s: float,  # noqa: ARG002
        head_s: float,  # noqa: ARG002
        pause_s: float,  # noqa: ARG002
    ) -> AsyncGenerator[ContentHead | bytes]:
        """``GET /ipfs/<path>``. Yield the head within ``head_s``, then bytes within ``pause_s`` each.

        Before these times begin, wait up to ``turn_s`` behind other reads.
        """
        raise Unsupported(f"{type(self).__name__} cannot read content")


def no_turn(turn_s: float) -> Unavailable:
    """Return the error of a read that has not left its queue."""
    return Unavailable(
        f"the read waited {turn_s:.3g} s behind other reads. Raise timeout_s, or make fewer calls at once"
    )


def check_is_file(path: ContentPath, kind: str) -> None:
    """Raise InvalidRequest unless ``kind`` is that of a file."""
    if kind != FILE:
        what = "a folder" if kind == FOLDER else "a symbolic link"
        raise InvalidRequest(
            f"{path} is {what}, not a file. List it with ls, or download it: "
            f"`raft-node get` saves it as it is, and `raft-node get --car` saves its DAG"
        )


def _path_of(path: object) -> ContentPath:
    if not isinstance(path, Entry):
        return ContentPath.of(path)
    if not path.name or "/" in path.name:  # Its path would lead to another entry, or to its folder.
        raise InvalidRequest(f"no path leads to an entry with the name {path.name!r:.200}")
    # The CID of an entry is not in the pinset, but the CID in its path is.
    return ContentPath.of(path.path)


def _listing(body: bytes, path: ContentPath) -> list[Entry]:
    try:
        return listing_from_json(body, path)
    except ValueError as error:
        raise Unavailable(f"the daemon's list of {path} is malformed: {error}") from error


async def _counted(head: ContentHead, chunks: AsyncIterator[bytes]) -> AsyncGenerator[bytes]:
    done_bytes = 0
    async for chunk in chunks:
        done_bytes += len(chunk)
        yield chunk
    if head.body_bytes not in {None, done_bytes}:
        raise Unavailable(f"the answer has {done_bytes} bytes instead of {head.body_bytes}")


async def _joined(chunks: AsyncIterator[bytes], max_bytes: int) -> bytes:
    body = io.BytesIO()
    async for chunk in chunks:
        body.write(chunk)
        if body.tell() > max_bytes:
            raise NotDone(f"the answer is larger than {max_bytes} bytes")
    return body.getvalue()
