"""Puts a program's own store in the place of the IPFS daemon's pins.

The tracker then treats the store like a daemon, with the same rules. Invariants:

1. At most one pin or unpin of a CID runs at a time. A call runs to its end even if its caller has left,
   because a thread cannot be stopped.
2. While such a call runs, the CID does not count as stored.
3. Nothing is cached. Each answer about a CID comes from the store, after the question was asked.
"""

import logging
from collections.abc import (
    AsyncGenerator,
    AsyncIterable,
    AsyncIterator,
    Awaitable,
    Callable,
    Collection,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any, Final

import trio

from keys.peer_id import PeerID
from node.api.store import AsyncContentStore, ContentStore, can_verify
from node.config.settings import IPFSConfig
from node.errors import Cause, IPFSError, IPFSUnavailable
from node.ipfs import disk
from node.ipfs.blocks import RepoStat
from node.ipfs.commands import http_client
from node.ipfs.daemon import LIST_PAGE_PINS, HeldPin, IPFSDaemon, NoProviderError
from node.ipfs.http_client import HTTPClient
from node.ipfs.integrity import Fault, Flaw
from node.kubo.supervisor import ManagedKubo
from node.rpc.causes import ipfs_error
from node.rpc.peer_description import IPFSDescription
from node.work.batches import batched
from pinstate.cid import cid_text, parse_cid
from pinstate.pin import PinMode

logger = logging.getLogger(__name__)

TAKES_NO_BLOCKS: Final = "this member's store takes no blocks; it fetches content by itself"
"""The error with which a store without an IPFS daemon answers an upload. Other members compare it."""
MAX_CHANGES: Final = 64
"""Pins that run in a store at the same time. The same number of unpins may run beside them."""
MAX_QUESTIONS: Final = 16
"""Other calls that run in the threads of a ``ContentStore`` at the same time."""
MAX_VERIFICATIONS: Final = 12
VERIFY_S: Final = 6 * 3600.0
"""For the store to verify one pin."""
LAST_PIN_S: Final = 5.0
"""For running pins to end when the peer stops."""
LAST_UNPIN_S: Final = 60.0
"""The same for unpins. An unpin that outlives its peer could delete what the next peer has pinned."""
_PROGRESS_S: Final = 0.5
_MAX_ERROR_CHARS: Final = 500


@dataclass(slots=True)
class _Change:
    """A running pin or unpin."""

    is_pin: bool
    ended: trio.Event = field(default_factory=trio.Event)
    scope: trio.CancelScope = field(default_factory=lambda: trio.CancelScope(shield=True))
    error: str = "the peer has stopped"


class StoreConnector(IPFSDaemon):
    """Keeps pins in a store. Commands about blocks and paths go to the IPFS daemon, if there is one."""

    is_store = True

    @classmethod
    @asynccontextmanager
    async def open_store(
        cls,
        store: ContentStore | AsyncContentStore,
        config: IPFSConfig,
        own: PeerID,
        kubo: ManagedKubo | None = None,
    ) -> AsyncIterator[StoreConnector]:
        """Use ``store`` for the member ``own`` until the block ends."""
        http = http_client(config.node_multiaddr, config.auth_secret, kubo)
        async with trio.open_nursery() as calls:
            connector = cls(http, config, store, own, calls, kubo)
            try:
                yield connector
            finally:
                for change in connector._changes.values():
                    change.scope.relative_deadline = LAST_PIN_S if change.is_pin else LAST_UNPIN_S
                http.close()

    def __init__(
        self,
        http: HTTPClient,
        config: IPFSConfig,
        store: ContentStore | AsyncContentStore,
        own: PeerID,
        calls: trio.Nursery,
        kubo: ManagedKubo | None = None,
    ) -> None:
        super().__init__(http, config, kubo)
        self.is_configured, self.tells_names = True, False
        self.can_verify = can_verify(store)
        self._store = _InThreads(store) if isinstance(store, ContentStore) else store
        self._id = str(own)
        """Members count copies by the IDs of IPFS daemons, and each store is a copy of its own."""
        self._calls = calls
        self._changes: dict[bytes, _Change] = {}
        self._places = {is_pin: trio.Semaphore(MAX_CHANGES) for is_pin in (True, False)}
        self._unsure: list[set[bytes]] = []
        """For each running ``has`` or ``list``, the CIDs with a pin or unpin that overlaps the call."""

    # -- changes

    async def pin(
        self, cid: bytes, *, progress: Callable[[int], None] = lambda _blocks: None, **_: object
    ) -> None:
        with self.activity.pinning(PinMode.RECURSIVE):
            with trio.move_on_after(self.pin_timeout_s):
                return await self._change(cid, is_pin=True, tick=lambda: progress(0))
            raise NoProviderError(self.why_stalled())

    async def unpin(self, *cids: bytes) -> None:
        [cid] = cids  # A store gets no batches.
        with trio.move_on_after(self._config.unpin_timeout_s):
            await self._change(cid, is_pin=False, tick=lambda: None)
            return self.activity.unpinned()
        raise IPFSError(f"the store has not unpinned it in {self._config.unpin_timeout_s:g} s")

    def is_changing(self, cid: bytes) -> bool:
        return cid in self._changes

    def why_stalled(self, _suspicion: str = "", /) -> str:
        return f"the store has not finished the pin in {self.pin_timeout_s:g} s, and still tries"

    async def _change(self, cid: bytes, *, is_pin: bool, tick: Callable[[], None]) -> None:
        """Pin or unpin ``cid`` in the store, and wait for the result.

        If the store already runs the same operation on ``cid``, wait for that one and start no other.
        ``tick`` is called every ``_PROGRESS_S`` seconds of the wait, so that the caller can report it.
        """
        change = None
        while change is None or not change.ended.is_set() or change.is_pin != is_pin:
            with trio.move_on_after(_PROGRESS_S) as waiting:
                change = self._changes.get(cid) or await self._begin(cid, is_pin=is_pin)
                await change.ended.wait()
            if waiting.cancelled_caught:
                tick()
        if change.error:
            raise ipfs_error(change.error)

    async def _begin(self, cid: bytes, *, is_pin: bool) -> _Change:
        await self._places[is_pin].acquire()
        if cid in self._changes:
            self._places[is_pin].release()
        else:
            self._changes[cid] = _Change(is_pin)
            for unsure in self._unsure:
                unsure.add(cid)
            self._calls.start_soon(self._run, cid, self._changes[cid])
        return self._changes[cid]

    async def _run(self, cid: bytes, change: _Change) -> None:
        try:
            with change.scope, _as_ipfs_error():
                await (self._store.pin if change.is_pin else self._store.unpin)(cid_text(cid))
                change.error = ""
            if change.error:
                logger.warning("the peer stops, but the store still works on %s", cid_text(cid))
        except IPFSError as error:
            change.error = str(error)
            self.disk.note_error(change.error)
        finally:
            del self._changes[cid]
            self._places[change.is_pin].release()
            change.ended.set()

    # -- questions

    async def held(self, cid: bytes) -> HeldPin | None:
        with self._changed_meanwhile() as unsure:
            is_stored = await self._answer(lambda: self._store.has(cid_text(cid)))
        return HeldPin(PinMode.RECURSIVE, None) if is_stored and cid not in unsure else None

    async def pin_pages(
        self, mode: PinMode, **_: object
    ) -> AsyncGenerator[list[tuple[bytes, str]]]:
        if mode is not PinMode.RECURSIVE:
            return
        # A task reads the list, so that no cancel scope spans a ``yield``.
        send, pages = trio.open_memory_channel[list[str] | IPFSError](1)
        reading, count = trio.CancelScope(), 0
        with self._changed_meanwhile() as unsure, pages:
            self._calls.start_soon(self._send_list, send, reading)
            try:
                while (page := await self._answer(pages.receive)) != []:
                    if isinstance(page, IPFSError):
                        raise page
                    count += len(page)
                    yield [(c, "") for c in map(_cid_or_none, page) if c and c not in unsure]
            finally:
                reading.cancel()
        self.activity.pins[mode] = count

    async def _send_list(
        self, send: trio.MemorySendChannel[list[str] | IPFSError], reading: trio.CancelScope
    ) -> None:
        """Send the store's list in pages, and then an empty page or an error."""
        with reading, send, suppress(trio.BrokenResourceError):
            try:
                with _as_ipfs_error():
                    if isinstance(self._store, _InThreads):
                        await self._store.send_list(send.send)
                    else:
                        for page in _pages(await self._store.list()):
                            await send.send(page)
            except IPFSError as error:
                # The receiver may clear the frames of the traceback, which would close this task.
                await send.send(error.with_traceback(None))
            else:
                await send.send([])

    async def find_fault(self, root: bytes, **_: object) -> Fault | None:
        if not self.can_verify:
            raise IPFSError("the store cannot verify")
        is_whole: object = None
        with (
            self._changed_meanwhile() as unsure,
            trio.move_on_after(VERIFY_S) as waiting,
            _as_ipfs_error(),
            suppress(NotImplementedError),
        ):
            is_whole = await self._store.verify(cid_text(root))
        if waiting.cancelled_caught:
            raise IPFSError(f"the store has not verified it in {VERIFY_S:g} s")
        if not isinstance(is_whole, bool):  # An older store may use the name for something else.
            logger.warning("the store's verify() returns no bool, and is not called again")
            self.can_verify = False
            raise IPFSError("the store cannot verify")
        if root in unsure:
            raise IPFSError("the store pinned or unpinned it meanwhile")
        return None if is_whole else Fault(root, Flaw.UNKNOWN)

    async def repo_stat(self) -> RepoStat:
        async def read() -> int:
            return min(max(0, int(await self._store.free_bytes())), 2**63 - 1)

        free_bytes = await self._answer(read)
        self.disk.measured.send(0, free_bytes)
        return RepoStat(size_bytes=0, max_bytes=free_bytes)

    async def probe_disk(self) -> list[bytes]:
        # A store takes no blocks, so its own count of the free space decides.
        if (await self.repo_stat()).max_bytes < disk.PROBE_BYTES:
            raise IPFSError(disk.DISK_IS_FULL, Cause.NO_SPACE)
        return await super().probe_disk() if self.has_daemon else []

    async def identity(self) -> IPFSDescription:
        await self.repo_stat()  # The tracker notices an outage by an error of this method.
        return IPFSDescription(id=self._id)

    async def put_blocks(self, blocks: Sequence[tuple[bytes, bytes]]) -> None:
        if not self._config.node_multiaddr:
            raise IPFSError(TAKES_NO_BLOCKS, Cause.TAKES_NO_BLOCKS)
        await super().put_blocks(blocks)

    def add(
        self, body: AsyncIterable[bytes], content_type: str, options: Mapping[str, str]
    ) -> AsyncIterator[dict[str, Any]]:
        self._check_takes_uploads()
        return super().add(body, content_type, options)

    async def import_car(self, car: AsyncIterable[bytes]) -> int:
        self._check_takes_uploads()
        return await super().import_car(car)

    def _check_takes_uploads(self) -> None:
        if not self._config.node_multiaddr:
            raise IPFSUnavailable(
                "this peer has a store of its own, and no IPFS daemon to take an upload; "
                "put the content into the store and pin it with adopt=True, upload to another member, "
                "or pass ipfs= beside store="
            )

    async def _answer[T](self, ask: Callable[[], Awaitable[T]]) -> T:
        with trio.move_on_after(self._request_timeout_s), _as_ipfs_error():
            return await ask()
        raise IPFSError(f"the store did not answer within {self._request_timeout_s:g} s")

    @contextmanager
    def _changed_meanwhile(self) -> Iterator[set[bytes]]:
        unsure = set(self._changes)
        self._unsure.append(unsure)
        try:
            yield unsure
        finally:
            self._unsure = [other for other in self._unsure if other is not unsure]


class _InThreads:
    """Calls a ``ContentStore`` in threads. Slow pins leave threads for the questions."""

    def __init__(self, store: ContentStore) -> None:
        self._store = store
        self._changes = trio.CapacityLimiter(2 * MAX_CHANGES)
        self._questions = trio.CapacityLimiter(MAX_QUESTIONS)
        self._verifications = trio.CapacityLimiter(MAX_VERIFICATIONS)

    async def pin(self, cid: str) -> None:
        await _in_thread(lambda: self._store.pin(cid), self._changes)

    async def unpin(self, cid: str) -> None:
        await _in_thread(lambda: self._store.unpin(cid), self._changes)

    async def send_list(self, send: Callable[[list[str]], Awaitable[None]]) -> None:
        """Iterate in one thread, because the list may be the cursor of a database."""

        def read() -> None:
            for page in _pages(self._store.list()):
                trio.from_thread.run(send, page)

        await _in_thread(read, self._questions)

    async def free_bytes(self) -> int:
        return await _in_thread(self._store.free_bytes, self._questions)

    async def has(self, cid: str) -> bool:
        return await _in_thread(lambda: self._store.has(cid), self._questions)

    async def verify(self, cid: str) -> bool:
        return await _in_thread(lambda: self._store.verify(cid), self._verifications)


async def _in_thread[T](call: Callable[[], T], limiter: trio.CapacityLimiter) -> T:
    return await trio.to_thread.run_sync(call, abandon_on_cancel=True, limiter=limiter)


@contextmanager
def _as_ipfs_error() -> Iterator[None]:
    try:
        yield
    except Exception as error:
        logger.debug("a call of the store failed", exc_info=True)
        text = f"the store failed: {type(error).__name__}: {error}"[:_MAX_ERROR_CHARS]
        raise ipfs_error(text.encode(errors="replace").decode()) from error


def _pages(cids: Iterable[Any]) -> Iterator[list[str]]:
    # A set in the store's memory may change while it is read.
    for page in batched(list(cids) if isinstance(cids, Collection) else cids, LIST_PAGE_PINS):
        if not all(isinstance(text, str) for text in page):
            raise TypeError("list() must return CIDs as str")
        yield page


def _cid_or_none(text: str) -> bytes | None:
    with suppress(ValueError):
        return parse_cid(text)
    return None
