"""Reaches the HTTP API of an IPFS daemon, and reads its answers."""

from __future__ import annotations

from collections.abc import (
    Callable,
    Iterator,
)
from contextlib import contextmanager
from typing import Any, Final, NoReturn, TypeVar

import trio

from node import limits
from node.config.auth_secret import authorization_of
from node.config.settings import IPFSConfig
from node.errors import Cause, IPFSError, IPFSUnavailable
from node.ipfs.activity import Activity
from node.ipfs.dialer import route_to
from node.ipfs.disk import Disk, WatchedClient
from node.ipfs.http_client import HTTPClient, Query
from node.kubo.health import Health
from node.kubo.supervisor import ManagedKubo
from node.work.notice import Notice

T = TypeVar("T")

_SETTING: Final = "ipfs_connector.ipfshttp.node_multiaddress"


class Commands:
    """Sends commands to one IPFS daemon.

    Every method raises ``IPFSUnavailable`` if the daemon does not answer, and ``IPFSError`` if it
    answers with an error.
    """

    def __init__(
        self, http: HTTPClient, config: IPFSConfig, kubo: ManagedKubo | None = None
    ) -> None:
        self.activity = Activity()
        self.kubo = kubo
        """The supervisor of the daemon, if this peer runs it."""
        self.health = kubo.health if kubo else Health()
        self.disk = Disk(self.health)
        self.sized = Notice[[bytes, int]]()
        """A check has read, or the daemon has pinned, the whole DAG with this root and size in bytes."""
        self.address = config.node_multiaddr
        self.is_private = bool(config.managed and config.managed.is_private)
        """Whether the daemon may contact only the daemons of members."""
        self._http = WatchedClient(http, self.disk)
        self._config = config
        self._request_timeout_s = config.ipfs_request_timeout_s

    @property
    def run_mark(self) -> tuple[int, bool]:
        """A value that changes when the daemon stops or restarts. Reading it sends no request."""
        return self._http.apart.hang_ups, self._http.apart.is_connected

    async def _ask(
        self,
        command: str,
        query: Query,
        read: Callable[[dict[str, Any]], T],
        *,
        timeout_s: float | None = None,
        http: HTTPClient | None = None,
    ) -> T:
        """Run a command with one answer, and return what ``read`` makes of it."""
        timeout_s, client = timeout_s or self._request_timeout_s, http or self._http
        async with client.post(command, query, timeout_s=timeout_s) as exchange:
            answers = [answer async for answer in exchange]
        with checked(command, answers):
            return read(answers[-1] if answers else {})


@contextmanager
def checked(command: str, answer: object) -> Iterator[None]:
    """Raise errors about a malformed ``answer`` as ``IPFSError``."""
    try:
        yield
    except (LookupError, TypeError, ValueError, AttributeError) as error:
        raise IPFSError(
            f"the IPFS daemon gave an unexpected answer to {command}: {str(answer)[:200]}"
        ) from error


@contextmanager
def suppress_unless_outage() -> Iterator[None]:
    """Suppress an ``IPFSError``, but not ``IPFSUnavailable``: a read that ended Kubo must not be repeated."""
    try:
        yield
    except IPFSUnavailable:
        raise
    except IPFSError:
        pass


@contextmanager
def short_question() -> Iterator[None]:
    """Limit the time of a short question to the IPFS daemon."""
    try:
        with trio.fail_after(limits.IPFS_ANSWER_S):
            yield
    except trio.TooSlowError:
        raise IPFSUnavailable(
            f"the IPFS daemon did not answer within {limits.IPFS_ANSWER_S:g} s; "
            "it may be overloaded or hang"
        ) from None


def http_client(address: str, auth_secret: str = "", kubo: ManagedKubo | None = None) -> HTTPClient:
    """Return a client for the API at the multiaddr ``address``, which is empty if there is none."""
    if not address:
        return HTTPClient(_refuse, "")
    return HTTPClient(*route_to(address, _SETTING, kubo), authorization_of(auth_secret))


async def _refuse() -> NoReturn:
    raise IPFSUnavailable(
        "this peer has no IPFS daemon (node_multiaddress is empty)", Cause.NO_DAEMON
    )


def ignore(_answer: object) -> None:
    """Read an answer whose content does not matter."""
