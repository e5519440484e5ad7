"""Warns the operator of peers that do not have this peer's cluster secret.

1. Only received bytes are evidence. A connection that closes, stays silent or carries text causes no
   warning: a port scanner, a health check and a proxy without a target do that.
2. Within ``QUIET_S``, each address causes at most one warning, and each direction ``MAX_ADDRESSES``. So
   strangers that connect can neither fill the log nor hide the warning about a dialled peer.
3. A peer that is changing its secret dials with the new one, and at once again with the previous one.
   So the warning about an accepted connection waits, and a good connection from that host withdraws it.
"""

import logging
from typing import Final

import trio

from raft_over_libp2p.host.private_network import Mismatch

QUIET_S: Final = 600.0
MAX_ADDRESSES: Final = 8
SECOND_TRY_S: Final = 2.0

_log = logging.getLogger(__name__)


class SecretWarnings:
    """Logs the warnings about wrong secrets for one swarm, and limits their rate."""

    def __init__(self) -> None:
        self._dialled: dict[str, float] = {}
        """The time of the last warning about each host and port."""
        self._accepted: dict[str, float] = {}
        """The time of the last warning about each host, also if that warning still waits."""
        self._waiting: set[str] = set()

    def dial_failed(self, address: str, mismatch: Mismatch) -> None:
        """Warn of the peer that this one has dialled at ``address``."""
        if _take_turn(self._dialled, address):
            _warn(f"cannot connect to {address}", mismatch)

    async def refused(self, host: str, mismatch: Mismatch) -> None:
        """Warn of a connection from ``host``, unless a good one follows within ``SECOND_TRY_S``."""
        if not _take_turn(self._accepted, host):
            return
        self._waiting.add(host)
        await trio.sleep(SECOND_TRY_S)
        if host in self._waiting:
            self._waiting.remove(host)
            _warn(f"refused a connection from {host}", mismatch)
        else:
            self._accepted.pop(host, None)

    def accepted(self, host: str) -> None:
        """Note that ``host`` has connected with the right secret."""
        self._waiting.discard(host)


def _take_turn(warned: dict[str, float], address: str) -> bool:
    now = trio.current_time()
    for old in [each for each, time in warned.items() if now - time >= QUIET_S]:
        del warned[old]
    if address in warned or len(warned) >= MAX_ADDRESSES:
        return False
    warned[address] = now
    return True


def _warn(what_failed: str, mismatch: Mismatch) -> None:
    _log.warning(
        "%s: %s. If it belongs to this cluster, give both peers the same secret (cluster.secret in "
        "service.json, or CLUSTER_SECRET), and restart the one that you changed",
        what_failed,
        mismatch.value,
    )
