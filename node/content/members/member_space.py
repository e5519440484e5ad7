"""Asks members how full they are. Go and old releases do not report that by themselves."""

from contextlib import suppress
from typing import Final

import trio

from keys.peer_id import PeerID
from node.content.members.member_trackers import MemberTrackers
from node.errors import Cause
from node.ipfs.blocks import RepoStat
from node.rpc.errors import CALL_FAILED
from node.rpc.peer_report import SpaceReport
from node.space.advice import INFERRED_DISK_FULL, LIMIT_REACHED
from node.space.ipfs_space import CHECK_S, CURRENT_S, space_report
from node.tracker.interface import TrackerStatus

MAX_CHECKED_ERRORS: Final = 100
"""Failed pins of a Go member whose reasons are read."""


class MemberSpace:
    """The latest answers of other members. The full disk of a Go member shows only in its failed pins."""

    def __init__(self, trackers: MemberTrackers) -> None:
        self._trackers = trackers
        self._full_disks: set[PeerID] = set()
        self._checked_at: dict[PeerID, float] = {}
        self._measured: dict[PeerID, tuple[float, RepoStat]] = {}

    def why_full(self, peer: PeerID) -> str:
        """Return why the daemon of ``peer`` was full when it last answered; empty if it was not."""
        if peer in self._full_disks:
            return INFERRED_DISK_FULL
        _, stat = self._measured.get(peer, (0.0, None))
        return LIMIT_REACHED if stat and stat.is_at_limit else ""

    def report(self, peer: PeerID, *, is_store: bool = False) -> SpaceReport:
        """Return the latest measurement of ``peer``, unless it is out of date."""
        measured_at, stat = self._measured.get(peer, (0.0, None))
        if stat is None or trio.current_time() - measured_at > CURRENT_S:
            return SpaceReport()
        return space_report(stat, None, is_store=is_store, is_disk_full=peer in self._full_disks)

    async def check(self, peer: PeerID, *, reads_errors: bool = True) -> None:
        """Ask another member, unless it was asked a moment ago. Only its errors show a full disk."""
        now = trio.current_time()
        self._checked_at = {p: at for p, at in self._checked_at.items() if now - at < CHECK_S}
        if peer in self._checked_at:
            return
        self._checked_at[peer] = now
        with trio.move_on_after(CHECK_S), suppress(*CALL_FAILED):
            if reads_errors and await self._has_space_error(peer):
                self._full_disks.add(peer)  # This holds even if the daemon cannot tell its size.
            else:
                self._full_disks.discard(peer)
            stat = await self._trackers.repo_stat(peer, timeout_s=CHECK_S)
            self._measured[peer] = trio.current_time(), stat

    async def _has_space_error(self, peer: PeerID) -> bool:
        async with self._trackers.statuses(
            peer, TrackerStatus.PIN_ERROR, timeout_s=CHECK_S
        ) as infos:
            for _ in range(MAX_CHECKED_ERRORS):
                info = await anext(infos, None)
                if info is None or info.has_cause(Cause.NO_SPACE):
                    return info is not None
        return False
