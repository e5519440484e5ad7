"""Asks the full members about new content, before it is imported or pinned.

An upload that too few members have room for is refused early, because its blocks would only become garbage.
"""

import logging
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Final

import trio

from keys.peer_id import PeerID
from node import limits
from node.account.needs import NEW_ROOM_S
from node.account.reservations import Purpose, Reservation
from node.account.space import NoRoom, SpaceAccount
from node.blocks.admission import OFFER, PASSING, Offer, ask_for_room, refresh_if_tight
from node.content.placement.allocation import NotEnoughPeers, choose_allocations
from node.content.placement.planner import Candidates
from node.errors import Cause, IPFSError
from node.ipfs.daemon import IPFSDaemon
from node.rpc.asking import ask_all
from node.rpc.client import RpcClient
from node.rpc.errors import causes_of, reason_of
from node.rpc.peer_report import MAX_BYTES
from pinstate.pin import Pin

_NEW_ROOM_S: Final = 5.0
"""How long an upload waits for the metrics to show the room that a garbage collection has made."""
_AWAITED_COLLECTIONS: Final = 2
"""An import waits for at most this many collections, because other uploads may leave garbage all the time.
The first one may precede the unpin of content that was just removed."""
_PAUSE_S: Final = 0.25

_log = logging.getLogger(__name__)


@dataclass(eq=False, repr=False)
class UploadRoom:
    """Checks the members that are known to be full. ``Delivery`` finds those with too little room."""

    _own: PeerID
    _ipfs: IPFSDaemon
    _account: SpaceAccount
    _client: RpcClient
    _candidates: Callable[[], Candidates]
    _name_of: Callable[[PeerID], str]

    async def check(
        self, options: Pin, size_bytes: int = 0, *, is_local: bool = False, waits: bool = True
    ) -> None:
        """Raise ``NotEnoughPeers`` if full members keep a new pin with ``options`` from its copies.

        The check waits for the garbage collections that can help. It raises ``DaemonBusy`` if that of this
        peer takes too long. A running upload passes ``waits=False``, because a collection waits for it.
        If the pin is for all members, a member that could never hold ``size_bytes`` collects no garbage.
        """
        gate = self._ipfs.gate
        # With a replication factor, the roots may go to different members, so none must hold the total.
        size_bytes = min(max(size_bytes, 1), MAX_BYTES) if options.is_everywhere else 1
        give_up_at = trio.current_time() + (gate.upload_wait_s if waits else 0)
        if waits:
            await gate.until_uploads_may_run()
        collected_at = trio.current_time() - gate.open_for_s
        while True:
            problem, may_end = await self._obstacle(options, size_bytes, is_local=is_local)
            if not problem:
                return
            collected_at = trio.current_time() if may_end else collected_at
            if trio.current_time() >= min(collected_at + _NEW_ROOM_S, give_up_at):
                _log.warning("an upload was refused, because too few members have room")
                raise NotEnoughPeers(problem)
            await trio.sleep(_PAUSE_S)

    async def make_room(self, size_bytes: int) -> Reservation:
        """Return the reservation for an import of ``size_bytes``, after any wait that can make it fit.

        The import waits for a collection if garbage is in its way, because a collection during the import
        would delete its blocks. It also waits if garbage keeps this member more than a tenth above its limit.
        Uploads for other holders leave such garbage, which would otherwise grow to the floor. It then waits
        for other content whose reservations are in its way.

        The size refuses nothing, because the daemon may have most of the blocks already. An import that does
        not fit gets an empty reservation, and ends if it reaches the floor.
        """
        account = self._account
        last_count = account.garbage.collection_count + _AWAITED_COLLECTIONS
        with trio.move_on_after(self._ipfs.gate.upload_wait_s):
            while account.garbage.collection_count < last_count:
                for_floor = size_bytes - account.above_floor_bytes
                for_limit = -account.push_bytes(has_begun=True)
                if not any(n > 0 and account.requests.ask(int(n)) for n in (for_floor, for_limit)):
                    break
                await trio.sleep(_PAUSE_S)
            else:
                await trio.sleep(NEW_ROOM_S)
            earlier = account.reservations.of(*Purpose)
            while True:
                with suppress(IPFSError):  # The import reports an outage.
                    await refresh_if_tight(self._ipfs, account, size_bytes)
                if reservation := account.reservations.reserve_import(size_bytes):
                    return reservation
                # An import that does not fit runs to the floor, where it would end the earlier content, too.
                arriving = (each for each in account.reservations.of(*Purpose) if not each.is_idle)
                if size_bytes > account.above_floor_bytes and set(arriving).isdisjoint(earlier):
                    break
                await trio.sleep(_PAUSE_S)
        return Reservation(Purpose.IMPORT, 0)

    @asynccontextmanager
    async def uploading(self, reservation: Reservation | None = None) -> AsyncIterator[None]:
        """Do as ``PinGate.uploading``, and then release ``reservation``.

        If the floor ends the upload, this asks for a collection of its blocks.
        """
        try:
            async with self._ipfs.gate.uploading():
                with self._account.garbage.on_failure():
                    yield
        except NoRoom as error:
            await refresh_if_tight(self._ipfs, self._account)
            text = f"{self._name_of(self._own)}: {error}"
            if self._account.requests.ask(1):
                text += "; `raft-node status` shows when a garbage collection has freed the space"
            raise NoRoom(text, error.causes) from error
        finally:
            if reservation:
                self._account.reservations.release(reservation)

    async def members_with_blocks(self, cid: bytes, named: Collection[bytes]) -> set[bytes]:
        """Return the multihashes of the full members whose managed Kubos can hold ``cid`` all the same.

        If members are ``named``, only these are asked. The pin may undo one of several removals, and a
        collection would make the others final. So members collect only if none is named, and none has the
        content. The caller limits the wait for these collections.
        """

        async def can_hold(peer: PeerID) -> bool:
            if peer == self._own:  # If other blocks are absent, the pin waits for room.
                return self._account.is_enforced and await self._ipfs.has_blocks([cid])
            offer = Offer(cid=cid, may_collect=False)
            reply = await OFFER.call(self._client, peer, offer, timeout_s=limits.CONFIRM_S)
            return reply.is_managed

        full = sorted(PeerID(p) for p in self._candidates().full if p in named or not named)
        answers = await ask_all(full, can_hold)
        if not (named or True in answers.values()):
            while _is_any_passing(answers := await ask_all(full, self._offer)):  # noqa: ASYNC110
                await trio.sleep(_PAUSE_S)
        return {peer.multihash for peer, answer in answers.items() if answer is True}

    async def _obstacle(self, options: Pin, size_bytes: int, *, is_local: bool) -> tuple[str, bool]:
        """Return why a new upload cannot get its copies now, if so, and whether waiting may help."""
        await refresh_if_tight(self._ipfs, self._account)
        account, candidates = self._account, self._candidates()
        full, problem = sorted(map(PeerID.from_bytes, candidates.full)), ""
        # An upload for other holders only passes through this peer, so the limit does not stop it.
        if account.is_at_floor or (not account.has_room and (is_local or options.is_everywhere)):
            full, problem = [self._own], "this peer's managed Kubo is full"
        elif options.is_everywhere:
            if is_local or len(candidates.members) - len(full) >= limits.EVERYWHERE_COPIES:
                return "", False
        elif not (problem := _why_unallocated(options, candidates)):
            return "", False
        answers = await ask_all(full, lambda peer: self._offer(peer, size_bytes))
        refusals = {
            p: a
            for p, a in answers.items()
            if isinstance(a, Exception) and Cause.NO_ROOM in causes_of(a)
        }
        if not problem:  # Only a managed Kubo refuses a pin for everywhere at its limit.
            if not refusals or len(candidates.members) - len(refusals) >= limits.EVERYWHERE_COPIES:
                return "", False
            problem = f"an upload needs {limits.EVERYWHERE_COPIES} copies"
        reasons = [
            f"{self._name_of(p)}: {reason_of(refusals[p]) if p in refusals else 'IPFS is full'}"
            for p in full
        ]
        text = "; ".join([problem, *reasons, "`raft-node status` names the step that helps"])
        return text, _is_any_passing(refusals)

    async def _offer(self, peer: PeerID, size_bytes: int = 1) -> bool:
        """Tell whether the Kubo of ``peer`` is managed. If it is also full, raise its refusal."""
        if peer != self._own:
            offer = Offer(size_bytes=size_bytes)
            reply = await OFFER.call(self._client, peer, offer, timeout_s=limits.STATUS_S)
            return reply.is_managed
        if not (account := self._account).has_room:
            if not account.could_hold(size_bytes):
                raise account.refusal()
            raise ask_for_room(account, 1, account.free_bytes)
        return account.is_enforced


def _is_any_passing(answers: Mapping[PeerID, object]) -> bool:
    errors = (each for each in answers.values() if isinstance(each, Exception))
    return any(causes_of(error) & PASSING for error in errors)


def _why_unallocated(options: Pin, candidates: Candidates) -> str:
    """Return why a pin gets too few holders. Without a full member, the pin's own commit tells that."""
    try:
        if candidates.full:
            choose_allocations(options, (), candidates.metrics, excluded=candidates.full)
    except NotEnoughPeers as error:
        return str(error)
    return ""
