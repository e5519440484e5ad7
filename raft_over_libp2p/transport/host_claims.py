"""Keeps two Raft servers on one host from getting each other's messages.

Raft's protocols do not name a cluster, and a host has one handler for each protocol. So a second server
would take the streams of the first, and an acknowledged entry could go into the wrong log.

Invariants:

1. A host has several servers only while each is the only member of its cluster. Those use no streams.
2. A server claims its host before it writes its first entry, so a refused server has founded no cluster.
3. When a server ends, the one that remains has the host's handlers (``HostAdapter.serving``).
"""

import logging
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from typing import Final

from raft_over_libp2p.errors import LocalProtocolError

_ADVICE: Final = "Give each server its own host, with its own key and port"

_log = logging.getLogger(__name__)


class HostClaim:
    """The right of one server to use a host. ``claims`` has those of all servers that run on that host."""

    def __init__(self, server_id: str, claims: set[HostClaim]) -> None:
        self._server_id = server_id
        self._claims = claims
        self._is_alone = False

    @property
    def is_contested(self) -> bool:
        """Whether another server runs on the host."""
        return bool(self._claims - {self})

    def note_members(self, members: Collection[str]) -> None:
        """Record the members of this server's cluster. A server that never knew any awaits a cluster."""
        if members:
            self._is_alone = set(members) == {self._server_id}

    @contextmanager
    def held(self) -> Iterator[None]:
        """Hold the claim until the block ends. If blocks are nested, the first one that ends releases it.

        Raises:
            LocalProtocolError: the host has another server, and one of the two is no cluster of one.

        """
        if self._claims and self not in self._claims:
            if not all(claim._is_alone for claim in (self, *self._claims)):  # noqa: SLF001
                raise LocalProtocolError(
                    f"the host {self._server_id} already runs a Raft server, and the two would get each "
                    f"other's messages from other members. {_ADVICE}"
                )
            _log.warning(
                "the host %s runs several Raft servers, so none of them can add a member. %s",
                self._server_id,
                _ADVICE,
            )
        self._claims.add(self)
        try:
            yield
        finally:
            self._claims.discard(self)

    def check_may_add(self, member: str) -> None:
        """Raise ``LocalProtocolError`` if ``member`` is another peer, and the host has another server."""
        if member != self._server_id and self.is_contested:
            raise LocalProtocolError(
                f"{member} was not added: the host {self._server_id} runs another Raft server, which "
                f"could get the new member's messages. {_ADVICE}"
            )


def host_claim_of(transport: object) -> HostClaim:
    """Return the claim of ``transport``. One without a libp2p host gets a claim that nobody contests."""
    return getattr(transport, "_host_claim", None) or HostClaim("", set())
