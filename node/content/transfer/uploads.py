"""Makes uploaded content safe in the cluster.

``node.ipfs.importer`` or ``car_import`` puts the blocks on this peer's IPFS daemon, whose own garbage
collection may remove them at any moment. :meth:`Uploads.store` does the rest, with these invariants:

1. A pin is committed only while ``UploadPins.keep`` has the whole content pinned on this daemon.
2. That pin is kept until this peer's pinset has the committed pin. From then on the tracker keeps it
   until the holders have the content, whatever becomes of the upload.
3. Success needs evidence: ``replication_factor_min`` holders report this version of the pin as stored.
   A pin for everywhere needs two, unless no other member's IPFS daemon responds after the commit.
   Holders that share an IPFS daemon count once.
   A local upload needs only the pin of invariant 1. No timeout leads to success.
   A holder that had the pin before counts only after a verification. This peer's copy is enough alone
   only if the hash of each block was checked.
4. Time limits apply to the lack of progress, never to a whole transfer.
5. Once a pin may be committed, the only error is ``OutcomeUnknown``. A failed upload removes no pin,
   because another client may have added the same content.
6. Each root takes these steps by itself, and has its own outcome. Roots share only single calls, through
   ``CallGroups``, and only if they are tiny. What a shared call does not achieve is repeated alone.
7. A holder that collects its garbage has not failed. The upload waits for it, up to ``upload_wait_s``.
8. A full member does not lower the needed copies. If it leaves too few, nothing is committed.
9. Nothing is committed before this daemon was found to have each block. Sending all blocks shows that.
   If the upload fails earlier, the same check tells whether missing blocks are the cause.

With a program's own tracker there is no ``UploadPins``. The reports of the holders are then the only
evidence, also for a local upload.
"""

import logging
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
    asynccontextmanager,
    nullcontext,
    suppress,
)
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple, NoReturn

import trio

from keys.peer_id import PeerID
from node.account.space import SpaceAccount
from node.api.pin_names import names_of
from node.blocks.admission import refresh_if_tight
from node.blocks.upload_content import AlteredBlock, BlockSource, MissingBlocks, UploadContent
from node.consensus import Consensus
from node.content.cluster_pins import Amend, ClusterPins, PinConflict
from node.content.members.member_trackers import MemberTrackers
from node.content.moves import Moves
from node.content.placement.allocation import CannotAllocate, NotEnoughPeers
from node.content.placement.copy_rules import is_version_of
from node.content.transfer.confirmation import Confirmation, send_after_collection
from node.content.transfer.delivery import Delivery, TooFewCopies
from node.content.transfer.early_pins import EarlyPins
from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.daemon import IPFSDaemon
from node.pinset.holders import is_holder
from node.rpc.asking import call_each
from node.tracker.ownership.upload_pins import UploadPins
from node.work.call_groups import MAX_GROUP_ITEMS, CallGroups
from pinstate.cid import cid_text
from pinstate.pin import DEPTH_OF_MODE, Pin, PinMode
from raft_over_libp2p.errors import OutcomeUnknown, RaftError
from raft_over_libp2p.raft.single_error import single_error

MAX_MOVES: Final = 10
"""How often the holders of a pin may change while its upload waits for them."""
PAGE_BYTES: Final = 4 * 1024 * 1024
"""The roots of one request are stored in pages. A page ends when this much of it is in memory."""
_RELEASE_S: Final = 5.0
"""For the tracker to remove the temporary pin of a failed upload."""
_FAILED: Final = (CannotAllocate, PinConflict, TooFewCopies, IPFSError, RaftError)

_log = logging.getLogger(__name__)


class Stored(NamedTuple):
    """The result for one root."""

    pin: Pin
    holders: list[PeerID]


class _Upload(NamedTuple):
    """The upload of one root."""

    content: UploadContent
    delivery: Delivery
    confirmation: Confirmation
    is_only_root: bool


@dataclass(eq=False, repr=False)
class Uploads:
    """Stores content of this peer's IPFS daemon in the cluster."""

    _consensus: Consensus
    _pins: ClusterPins
    _moves: Moves
    _trackers: MemberTrackers
    _upload_pins: UploadPins | None
    _ipfs: IPFSDaemon
    _account: SpaceAccount
    _groups: CallGroups
    _delivery_of: Callable[[UploadContent], Delivery]
    _early_pins: EarlyPins

    async def store(
        self,
        roots: Sequence[bytes],
        options: Pin,
        *,
        is_local: bool = False,
        is_pinned: bool = True,
        unpinned_blocks: BlockSource | None = None,
        is_imported: bool = False,
        note_blocks: Callable[[int], None] = lambda _count: None,
        amend: Amend | None = None,
        timeout_s: float,
    ) -> list[Stored]:
        """Store the content below each of ``roots``.

        Args:
            roots: the CIDs to pin.
            options: the options of the pins. Its CID, mode and ``pin_update`` are ignored.
            is_local: prefer this peer as a holder, and leave it to the others to fetch the content.
            is_pinned: if False, only put the blocks on the members that would hold the pins.
            unpinned_blocks: the blocks to send instead of a root's DAG. Used only without ``is_pinned``.
            is_imported: whether the daemon has just made all blocks, so that a missing one is unlikely.
            note_blocks: called with the number of blocks of each page of roots.
            amend: as for ``ClusterPins.pin``. Its result is made recursive.
            timeout_s: for each commit.

        Raises:
            OutcomeUnknown: pins may be in the pinset, but the content is not known to be safe.
            CannotAllocate, PinConflict, TooFewCopies, IPFSError, RaftError: nothing was committed.

        """
        options = _recursive(options)
        amended: Amend | None = (lambda *pins: _recursive(amend(*pins))) if amend else None
        source = self._ipfs if is_pinned else unpinned_blocks or self._ipfs
        unread = deque(dict.fromkeys(roots))
        results: dict[bytes, Stored] = {}
        failures: list[tuple[_Upload, Exception]] = []

        async def store_one(upload: _Upload) -> None:
            pin = options.replace(cid=upload.content.cid)
            try:
                if is_pinned:
                    pin = await self._pin(
                        pin, amended, upload, is_local=is_local, timeout_s=timeout_s
                    )
                else:
                    pin = await self._send(pin, upload, is_local=is_local, is_pinned=False)
                results[pin.cid] = Stored(pin, self._holders_of(pin))
            except _FAILED as error:
                failures.append((upload, error))

        while unread and not failures:
            page: list[_Upload] = []
            while unread and not (failures or _is_full(page)):
                page.append(self._upload_of(unread.popleft(), source, is_only_root=len(roots) == 1))
                try:
                    await self._read(
                        page[-1], is_local=is_local, checks_later=is_imported and is_pinned
                    )
                except _FAILED as error:
                    failures.append((page[-1], error))
            try:
                await call_each(store_one, () if failures else page)
            finally:
                note_blocks(sum(upload.content.block_count or 0 for upload in page))
        if failures:
            stored = sum(root in results for root in roots) if is_pinned else 0
            await self._fail(failures, stored, len(roots))
        return [results[root] for root in roots]

    def _upload_of(self, root: bytes, source: BlockSource, *, is_only_root: bool) -> _Upload:
        content, own = UploadContent(root, self._ipfs, source), self._consensus.peer_id
        delivery = self._delivery_of(content)
        confirmation = Confirmation(
            delivery, own, self._pins, self._trackers, self._groups, self._ipfs.gate.upload_wait_s
        )
        return _Upload(content, delivery, confirmation, is_only_root)

    async def _fail(
        self, failures: Sequence[tuple[_Upload, Exception]], stored: int, total: int
    ) -> NoReturn:
        """Raise the error of a request, of whose ``total`` roots ``stored`` are safe."""
        # If any pin may be committed, the outcome of the whole request is unknown.
        failures = sorted(failures, key=lambda failure: not isinstance(failure[1], OutcomeUnknown))
        upload, cause = failures[0]
        _log.warning("the upload of %s failed: %s", cid_text(upload.content.cid), cause)
        error, *_ = [await self._after_failure(*failure) for failure in failures]
        if stored:
            raise OutcomeUnknown(f"only {stored} of {total} files are stored: {error}") from cause
        if error is cause:
            raise cause
        raise error from cause

    async def _read(self, upload: _Upload, *, is_local: bool, checks_later: bool) -> None:
        """Do as ``UploadContent.read``. If this peer has a damaged pin of the blocks, heal that first."""
        content = upload.content
        is_only_copy = is_local or len(self._consensus.peers()) == 1
        verifies = is_only_copy or self._pins.find(content.cid) is not None

        async def read() -> None:
            await content.read(verifies=verifies)
            # Even with ``offline``, a pin of Kubo searches the network for missing blocks. Imported content
            # hardly ever lacks one, so its check waits until sending may have made that check needless.
            if not checks_later:
                await content.check_complete()

        try:
            await read()
        except MissingBlocks, AlteredBlock:
            if not await upload.confirmation.verify([self._consensus.peer_id]):
                raise
            await read()

    async def _after_failure(self, upload: _Upload, error: Exception) -> Exception:
        """Remove or report altered blocks of this peer's IPFS daemon. Return the error for the client."""
        content = upload.content
        if content.altered is None:
            return error
        if isinstance(error, OutcomeUnknown):  # The status must tell of the damage.
            await upload.confirmation.verify([self._consensus.peer_id])
            return error
        if self._upload_pins and not self._pins.find(content.cid):
            with trio.move_on_after(_RELEASE_S):  # Kubo removes no block of the temporary pin.
                while self._upload_pins.is_recorded(content.cid):  # noqa: ASYNC110 - nothing tells when
                    await trio.sleep(_RELEASE_S / 50)
        if await content.remove_altered():
            return AlteredBlock(
                content.altered, "it is removed now, so repeat the upload with --keep-options"
            )
        return error

    async def _pin(
        self,
        pin: Pin,
        amend: Amend | None,
        upload: _Upload,
        *,
        is_local: bool,
        timeout_s: float,
    ) -> Pin:
        is_safe_here = is_local and self._upload_pins is not None
        async with AsyncExitStack() as kept:
            # The stored pin may need more holders than the request.
            expected = self._pins.decided(pin, self._pins.find(pin.cid), amend)
            try:
                async with _checking(upload):
                    sent = await self._keep_and_send(kept, expected, upload, is_local=is_local)
            except trio.Cancelled, BaseExceptionGroup:
                # No commit was tried. If ``keep`` saw this error, it would hold the room for minutes.
                await kept.aclose()
                raise
            pin = pin.replace(allocations=sent.allocations, user_allocations=sent.user_allocations)
            stored = self._pins.find(pin.cid)
            # The blocks that were just sent may have filled their holders. ``with_blocks`` keeps those
            # members as holders, because they need no more space for this pin.
            commit = partial(
                self._pins.pin,
                pin,
                timeout_s=timeout_s,
                amend=amend,
                with_blocks=sent.allocations or (),
            )
            pin = await self._commit(commit, pin.name, upload, timeout_s, is_safe_here=is_safe_here)
            if stored:  # Holders that were not needed heal, too, while this peer has the blocks.
                await upload.confirmation.verify(
                    p for p in self._holders_of(pin) if is_holder(p, stored)
                )
            return pin

    async def _commit(
        self,
        commit: Callable[[], Awaitable[Pin]],
        name: str,
        upload: _Upload,
        timeout_s: float,
        *,
        is_safe_here: bool,
    ) -> Pin:
        """Commit the pin, and wait for its copies. Commit it again if it has lost ``name`` meanwhile.

        A Go leader checks no condition, so under it equal uploads at once overwrite each other's names.
        """
        pin = await commit()
        is_named = name in names_of(pin)  # An edit without a name writes none.
        try:
            for attempt in range(MAX_MOVES):
                pin = await commit() if attempt else pin
                found = self._pins.find(pin.cid)
                if found is None or not (found.timestamp and is_version_of(found, pin)):
                    await self._pins.latest_state(timeout_s=timeout_s)
                pin = self._current(pin) if is_safe_here else await self._confirm(pin, upload)
                latest = self._pins.find(pin.cid) or pin
                if not is_named or all(name in names_of(each) for each in (pin, latest)):
                    return pin
        except _FAILED as error:
            raise OutcomeUnknown(f"the upload was pinned, but is not safe: {error}") from error
        raise OutcomeUnknown(f"the upload was pinned, but lost its name {MAX_MOVES} times")

    async def _keep_and_send(
        self, kept: AsyncExitStack, pin: Pin, upload: _Upload, *, is_local: bool
    ) -> Pin:
        """Pin the content here until ``kept`` closes, and do as :meth:`_send`.

        Small content is in memory, so it is sent while the IPFS daemon pins it. If that pin takes
        longer, the holders of tiny content begin theirs, too. A peer that is not
        in sync waits in ``keep`` first, and chooses the holders afterwards.
        """
        keeping: AbstractAsyncContextManager[None] = nullcontext()
        if upload_pins := self._upload_pins:
            together = partial(self._groups.join, "keep", upload_pins.pin_uploads)
            keeping = upload_pins.keep(pin.cid, together if upload.content.is_tiny else None)
        send = partial(self._send, pin, upload, is_local=is_local, is_pinned=True)
        if is_local or not (upload.content.small and self._consensus.raft.is_in_sync):
            await kept.enter_async_context(keeping)
            # The temporary pin now protects all blocks of the request, so a collection need not wait for it.
            is_covered = upload_pins and upload.is_only_root and self._ipfs.is_managed
            with self._ipfs.gate.upload_aside() if is_covered else nullcontext():
                return await send()
        sent: list[Pin | Exception] = []
        while_pinning = trio.CancelScope()

        async def send_meanwhile() -> None:
            try:
                sent.append(allocated := await send())
            except _FAILED as error:  # A cancelled ``keep`` would hold its pin for minutes.
                sent.append(error)
                return
            with while_pinning:
                if upload.content.is_tiny and not while_pinning.cancel_called:
                    await self._early_pins.ask(self._holders_of(allocated), pin.cid)

        with single_error():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(send_meanwhile)
                await kept.enter_async_context(keeping)
                while_pinning.cancel()
        if isinstance(sent[0], Exception):
            raise sent[0]
        return sent[0]

    async def _send(self, pin: Pin, upload: _Upload, *, is_local: bool, is_pinned: bool) -> Pin:
        """Choose the holders and send them the blocks. Replace holders that fail, if that is needed."""
        await refresh_if_tight(self._ipfs, self._account)
        pin = self._allocate(pin, upload.content, is_local=is_local)
        if is_local:
            return pin
        needed = pin.replication_factor_min
        failed: set[bytes] = set()
        while True:
            holders = self._holders_of(pin)
            send = partial(upload.delivery.send, holders, needed, is_pinned=is_pinned)
            try:
                await send_after_collection(send, self._ipfs.gate.upload_wait_s)
            except TooFewCopies as error:
                if pin.is_everywhere or failed >= error.failed:
                    raise
                failed |= error.failed
                try:
                    pin = self._allocate(pin, upload.content, excluded=failed)
                except NotEnoughPeers:
                    raise error from None
            else:
                if is_pinned or set(holders).issubset(self._consensus.peers()):
                    return pin
                # Without a pin, no confirmation would notice that the blocks are on a former member.
                pin = self._allocate(pin, upload.content, excluded=failed)

    def _allocate(
        self,
        pin: Pin,
        content: UploadContent,
        *,
        is_local: bool = False,
        excluded: Collection[bytes] = (),
    ) -> Pin:
        own = self._consensus.peer_id.multihash
        prefers_own = is_local and not (pin.user_allocations or pin.is_everywhere)
        if prefers_own:
            pin = pin.replace(user_allocations=(own,))
        # Members that this very content has made full can still hold it.
        with_blocks, size_bytes = (
            set(pin.allocations or ()),
            content.stated_bytes or content.small_bytes,
        )
        if self._account.is_enforced and self._account.free_bytes + size_bytes > 0:
            with_blocks.add(own)
        found = self._moves.allocate(
            pin, self._pins.find(pin.cid), excluded=excluded, with_blocks=with_blocks
        )
        chosen = found[: pin.replication_factor_max]
        if prefers_own and own not in chosen:
            chosen = (*chosen[:-1], own)
        named = tuple(peer for peer in pin.user_allocations or () if peer not in excluded)
        return pin.replace(allocations=chosen, user_allocations=named)

    async def _confirm(self, pin: Pin, upload: _Upload) -> Pin:
        """Wait until ``pin`` has its copies, and return it with its current holders."""
        for _ in range(MAX_MOVES):
            current = self._current(pin)
            try:
                copies = await upload.confirmation.confirm(
                    current, self._holders_of(current), pin.replication_factor_min
                )
            except TooFewCopies:
                if self._current(pin).allocations == current.allocations:
                    raise
            else:
                if copies == [self._consensus.peer_id] and not upload.content.is_verified:
                    await upload.content.read(verifies=True)
                return current
        raise PinConflict(f"its holders were changed {MAX_MOVES} times meanwhile")

    def _current(self, pin: Pin) -> Pin:
        current = self._pins.find(pin.cid)
        if current is None or current.mode != pin.mode:
            raise PinConflict("its pin was removed meanwhile")
        return current

    def _holders_of(self, pin: Pin) -> list[PeerID]:
        order = {peer: place for place, peer in enumerate(pin.allocations or ())}
        holders = [peer for peer in self._consensus.peers() if is_holder(peer, pin)]
        return sorted(holders, key=lambda peer: order.get(peer.multihash, 0))


@asynccontextmanager
async def _checking(upload: _Upload) -> AsyncIterator[None]:
    """Check afterwards that the content is whole. Missing blocks replace the error that they have caused."""
    try:
        yield
    except IPFSUnavailable, AlteredBlock:
        raise
    except _FAILED:
        with suppress(IPFSUnavailable):
            await upload.content.check_complete()
        raise
    await upload.content.check_complete()


def _recursive(pin: Pin) -> Pin:
    """Return ``pin`` as an upload writes it: recursive, and not as the update of another pin."""
    mode = PinMode.RECURSIVE
    return pin.replace(mode=mode, max_depth=DEPTH_OF_MODE[mode], pin_update=None)


def _is_full(page: Sequence[_Upload]) -> bool:
    """Tell whether no further root may be stored together with ``page``. Large content ends a page."""
    if page and not page[-1].content.small:
        return True
    size_bytes = sum(upload.content.small_bytes for upload in page)
    return len(page) >= MAX_GROUP_ITEMS or size_bytes >= PAGE_BYTES
