"""Finds out whether the IPFS daemon of a member is full.

Kubo goes on storing beyond ``StorageMax``, but the cluster allocates no more pins to it. On a full disk
``repo/stat`` still shows free space, and the errors of pins tell the truth.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio

from keys.peer_id import PeerID
from node.content.member_trackers import MemberTrackers
from node.content.pin_survey import CALL_FAILED
from node.ipfs.repo_info import decode_repo_stat
from node.rpc.client import RpcClient
from node.rpc.methods import REPO_STAT
from node.rpc.wire import EMPTY_STRUCT
from node.tracker.interface import PinTracker, TrackerStatus

if TYPE_CHECKING:
    from node.ipfs.daemon import IPFSDaemon

DISK_FULL: Final = "the IPFS disk is full; free space, then `raft-node pin recover`"
LIMIT_REACHED: Final = "IPFS is full; raise Datastore.StorageMax, or remove pins"
CHECK_S: Final = 5.0
"""The time between two checks of a member, and the time for one."""
MAX_CHECKED_ERRORS: Final = 100
"""Failed pins of a member whose reasons are read."""
_NO_SPACE: Final = ("no space left on device", "quota exceeded", "not enough space on the disk")


class IPFSSpace:
    """Checks this peer's IPFS daemon regularly, and those of other members on request."""

    def __init__(
        self, own: PeerID, tracker: PinTracker, ipfs: IPFSDaemon, client: RpcClient
    ) -> None:
        self._own = own
        self._tracker = tracker
        self._ipfs = ipfs
        self._client = client
        self._trackers = MemberTrackers(own, tracker, client)
        self._reasons: dict[PeerID, str] = {}
        self._checked: set[PeerID] = set()

    def why_full(self, peer: PeerID) -> str:
        """Return why the daemon of ``peer`` was full when it last answered; empty if it was not."""
        return self._reasons.get(peer, "")

    async def run(self) -> None:
        """Check this peer's daemon until cancelled."""
        while True:
            self._checked.clear()
            if self._ipfs.is_configured:
                await self.check(self._own)
            await trio.sleep(CHECK_S)

    async def check(self, peer: PeerID) -> None:
        """Ask ``peer``, unless it was asked a moment ago."""
        if peer in self._checked:
            return
        self._checked.add(peer)
        with trio.move_on_after(CHECK_S), suppress(*CALL_FAILED):
            if await self._is_disk_full(peer):
                self._reasons[peer] = DISK_FULL
            elif await self._is_at_limit(peer):
                self._reasons[peer] = LIMIT_REACHED
            else:
                self._reasons.pop(peer, None)

    async def _is_disk_full(self, peer: PeerID) -> bool:
        if peer == self._own:
            failed, latest = self._tracker.failures
            if not failed or _lacks_space(latest):
                return bool(failed)
        async with self._trackers.statuses(
            peer, TrackerStatus.PIN_ERROR, timeout_s=CHECK_S
        ) as infos:
            for _ in range(MAX_CHECKED_ERRORS):
                info = await anext(infos, None)
                if info is None or _lacks_space(info.error):
                    return info is not None
        return False

    async def _is_at_limit(self, peer: PeerID) -> bool:
        if peer == self._own:
            stat = await self._ipfs.repo_stat()
        else:
            stat = decode_repo_stat(
                await self._client.call(peer, REPO_STAT, EMPTY_STRUCT, timeout_s=CHECK_S)
            )
        return stat.size_bytes >= stat.max_bytes


def _lacks_space(error: str) -> bool:
    return any(text in error for text in _NO_SPACE)
