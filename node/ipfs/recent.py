"""Shares one check of the IPFS daemon among all tasks that only watch it.

A daemon that stops closes its connections, and this peer sees that without a request. So the daemon's
latest description is reused while all of these hold:

1. The connection that brought it is open.
2. The daemon has told its ID or the size of its repository within ``SIGN_OF_LIFE_S``. A daemon that hangs
   closes nothing.
3. The description is younger than ``MAX_IDENTITY_AGE_S``. A proxy can hide that the daemon was replaced.
4. No proxy seems to close idle connections. That looks like a restart, and frequent requests prevent it.
"""

import math
from typing import Final, Protocol

import trio

from node.errors import IPFSError
from node.kubo.health import Health
from node.rpc.peer_description import IPFSDescription
from node.work.backoff import Backoff

SIGN_OF_LIFE_S: Final = 5.0
MAX_IDENTITY_AGE_S: Final = 15.0
_WARM_PERIODS: Final = Backoff(60.0, 86_400.0)
"""How long the cache is bypassed after a connection closed without an outage.
The period doubles each time."""


class _Daemon(Protocol):
    """The part of ``IPFSDaemon`` that :class:`RecentAnswers` uses."""

    @property
    def restarts(self) -> int: ...
    @property
    def is_connected(self) -> bool: ...
    async def identity(self) -> IPFSDescription: ...


class RecentAnswers:
    """Caches the result of ``IPFSDaemon.identity``. Errors pass through."""

    def __init__(self, ipfs: _Daemon, health: Health) -> None:
        self._ipfs = ipfs
        self._identity = IPFSDescription()
        self._identified_at = self._answered_at = -math.inf
        self._restarts = 0
        """``IPFSDaemon.restarts`` when the daemon last described itself."""
        self.health = health
        """Tells whether the daemon, or the store in its place, has answered the latest :meth:`identity`."""
        self._warm_periods, self._warm_until = iter(_WARM_PERIODS), -math.inf

    def forget(self) -> None:
        """Let the next :meth:`identity` ask the daemon."""
        self._identified_at = -math.inf

    async def identity(self) -> IPFSDescription:
        """Return the peer ID and the addresses of the daemon, from the cache unless they may be stale."""
        now, ipfs = trio.current_time(), self._ipfs
        if (
            now - self._identified_at < MAX_IDENTITY_AGE_S
            and now - self._answered_at < SIGN_OF_LIFE_S
            and now >= self._warm_until
            and ipfs.restarts == self._restarts
            and ipfs.is_connected
        ):
            await trio.lowlevel.checkpoint()
            return self._identity
        self.forget()
        self.health.begin_check()
        try:
            self._identity = await ipfs.identity()
        except IPFSError as error:
            self.health.end_check(error)
            raise
        if ipfs.restarts != self._restarts and not self.health.failure and now >= self._warm_until:
            self._warm_until = now + next(self._warm_periods)
        self._identified_at = self._answered_at = trio.current_time()
        self._restarts = ipfs.restarts
        self.health.end_check(None)
        return self._identity

    def note_answer(self) -> None:
        """Note that the daemon has told the size of its repository, which is a sign of life."""
        self._answered_at = trio.current_time()
