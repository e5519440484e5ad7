"""Reaches the HTTP API of an IPFS daemon, reads its answers, and counts the commands for the metrics."""

import math
from collections import Counter
from collections.abc import (
    Callable,
    Iterator,
)
from contextlib import AbstractAsyncContextManager, contextmanager, nullcontext
from dataclasses import dataclass, field
from typing import Any, Final

import trio

from node import limits
from node.config.auth_secret import authorization_of
from node.config.settings import IPFSConfig
from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.dialer import route_to
from node.ipfs.disk import DiskWatch, WatchedClient
from node.ipfs.http_client import HTTPClient, Query
from node.kubo.health import Health
from node.kubo.supervisor import ManagedKubo
from node.work.notice import Notice
from pinstate.pin import PinMode

_SETTING: Final = "ipfs_connector.ipfshttp.node_multiaddress"


@dataclass(slots=True)
class Activity:
    """Counters since the peer started."""

    pins: Counter[PinMode] = field(default_factory=Counter)
    """The number of pins by mode in the daemon's latest listing, adjusted for this peer's changes since."""
    pin_adds: int = 0
    pin_add_errors: int = 0
    puts: int = 0
    """The number of uploads, and of block streams received from other members."""
    put_errors: int = 0
    blocks: int = 0
    block_bytes: int = 0
    progressed_at: float = -math.inf
    """When the daemon last reported more blocks of a running pin, on trio's clock."""

    @contextmanager
    def pinning(self, mode: PinMode) -> Iterator[None]:
        """Count an attempt to pin one CID when it ends.

        A cancelled call does not count. The tracker cancels a pin that waits for its first block and
        continues it later, which is one attempt in IPFS Cluster.
        """
        try:
            yield
        except IPFSError:
            self.pin_failed()
            raise
        self.pin_adds += 1
        self.pins[mode] += 1

    def pin_failed(self) -> None:
        """Count an attempt to pin one CID that has failed or timed out."""
        self.pin_adds += 1
        self.pin_add_errors += 1

    def pinned_at_once(self, count: int) -> None:
        """Count the recursive pins that one call has made."""
        self.pin_adds += count
        self.pins[PinMode.RECURSIVE] += count

    def unpinned(self, count: int = 1) -> None:
        """Count removed pins. Only the sum over the modes is shown, so their modes do not matter."""
        self.pins[PinMode.RECURSIVE] -= count

    @contextmanager
    def putting(self) -> Iterator[None]:
        """Count an upload or a stream of blocks."""
        self.puts += 1
        try:
            yield
        except Exception:
            self.put_errors += 1
            raise

    def stored(self, blocks: int, size_bytes: int) -> None:
        """Count blocks that the daemon has taken."""
        self.blocks += blocks
        self.block_bytes += size_bytes


class Commands:
    """Sends commands to one IPFS daemon.

    Every method raises ``IPFSUnavailable`` if the daemon does not answer, and ``IPFSError`` if it
    answers with an error.
    """

    is_store = False
    """True if a program's own store holds the pins (``node.ipfs.store``). It has no direct pins."""

    def __init__(
        self, http: HTTPClient, config: IPFSConfig, kubo: ManagedKubo | None = None
    ) -> None:
        self.activity = Activity()
        self.kubo = kubo
        """The supervisor of the daemon, if this peer runs it."""
        self.durability = kubo.durability if kubo else None
        self.health = kubo.health if kubo else Health()
        self.disk = DiskWatch(self.health)
        self.is_managed = bool(config.managed) and not self.is_store
        """Whether the pins are on a Kubo that this peer runs."""
        self.sized = Notice[[bytes, int]]()
        """Sent with the root and the size in bytes of each whole DAG that was checked or pinned."""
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

    def durably(self) -> AbstractAsyncContextManager[None]:
        """After the body, wait until a managed Kubo's blocks are durable. Any other daemon syncs itself."""
        return self.durability.covering() if self.durability else nullcontext()

    async def _ask[T](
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
    return HTTPClient(*route_to(address, _SETTING, kubo), authorization_of(auth_secret))


def ignore(_answer: object) -> None:
    """Read an answer whose content does not matter."""
