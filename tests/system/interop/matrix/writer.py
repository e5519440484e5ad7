"""A client that writes continuously while the members change."""

from collections.abc import Callable, Sequence
from typing import Final

import trio

from tests.support.processes.peer_process import PeerError, PeerProcess

_PAUSE_S: Final = 0.02
_PATIENCE_S: Final = 5.0
"""Timeout of one write. A leader that was removed or cut off may never answer."""


class Writer:
    """Writes entries with distinct data, one after another, to the current leader."""

    def __init__(self, members: Callable[[], Sequence[PeerProcess]]) -> None:
        """``members`` returns the current members. It is called before each write."""
        self._members = members
        self.acknowledged: list[bytes] = []
        """Data of the acknowledged writes. Failed writes may have been committed, too."""
        self._written = 0
        self._next_acknowledged = trio.Event()
        self._ended = trio.Event()
        self._is_stopping = False

    async def run(self) -> None:
        """Write until :meth:`stop`."""
        leader: PeerProcess | None = None
        while not self._is_stopping:
            if leader is None or leader not in self._members():
                leader = await self._find_leader()
            else:
                leader = leader if await self._write(leader) else None
            await trio.sleep(_PAUSE_S)
        self._ended.set()

    async def stop(self) -> None:
        """Stop the client, and wait until its last write has ended."""
        self._is_stopping = True
        await self._ended.wait()

    async def wrote(self, more: int) -> None:
        """Wait until ``more`` further writes are acknowledged."""
        wanted = len(self.acknowledged) + more
        with trio.fail_after(20):
            while len(self.acknowledged) < wanted:
                await self._next_acknowledged.wait()

    async def _write(self, leader: PeerProcess) -> bool:
        self._written += 1
        data = b"write %d" % self._written
        try:
            await leader.ask("apply", _PATIENCE_S, data=[data.hex()], extensions="")
        except PeerError:
            return False
        self.acknowledged.append(data)
        self._next_acknowledged.set()
        self._next_acknowledged = trio.Event()
        return True

    async def _find_leader(self) -> PeerProcess | None:
        for peer in self._members():
            try:
                if (await peer.status()).state == "Leader":
                    return peer
            except PeerError:  # the peer was removed, then killed
                continue
        return None
