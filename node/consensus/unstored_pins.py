"""Refuses or warns about pins whose content the cluster will not store, or will remove at once.

A daemon of IPFS Cluster 1.1.6 stores a pin if both replication factors are -1, or if it is among the
allocations (``Pin.IsRemotePin`` in ``api/types.go``). Nobody chooses allocations for a committed pin.
"""

import logging
import math
import time
from collections.abc import Collection
from contextlib import suppress
from typing import Final

import trio

from keys.errors import InvalidPeerID
from keys.peer_id import PeerID
from pinstate.listable import listable
from pinstate.pin import Pin, PinType, check_expiry_unit

logger = logging.getLogger(__name__)

WARN_EVERY_S: Final = 60.0
_TYPES_WITH_CONTENT: Final = frozenset({PinType.DATA, PinType.CLUSTER_DAG, PinType.SHARD})


def refuse_mistake(pin: Pin, stored: Pin | None = None) -> None:
    """Raise ValueError if a local program writes ``pin`` with an expiry that no caller can mean.

    A change may keep the expiry of the ``stored`` pin, which a Go peer or an earlier release has accepted.
    """
    if stored is None or stored.expire_at != pin.expire_at:
        check_expiry_unit(pin.expire_at)


def problem_of(pin: Pin, members: Collection[str]) -> str:
    """Return why the content of ``pin`` will not be stored as intended; empty if it will."""
    if pin.type == PinType.META:  # The pins of its shards hold the content.
        return ""
    factors = pin.replication_factor_min, pin.replication_factor_max
    if factors != (-1, -1) and not _is_allocated(pin, members):
        # Python members look only at the minimum.
        who = "no Go member" if pin.is_everywhere else "no member"
        holders = (
            "none of its allocations is a member" if pin.allocations else "it has no allocations"
        )
        return f"{who} will store it: its replication factors are {factors}, and {holders}"
    if pin.type not in _TYPES_WITH_CONTENT:
        stored = "members store only its root block, and " if pin.max_depth == 0 else ""
        return f"{stored}Go members cannot unpin it: its type is {int(pin.type)}"
    return ""


def _is_allocated(pin: Pin, members: Collection[str]) -> bool:
    for member in members:
        with suppress(InvalidPeerID):  # The log may name a member that is no libp2p peer.
            if PeerID.parse(member).multihash in (pin.allocations or ()):
                return True
    return False


class UnstoredPins:
    """Logs at most one warning of each kind in ``WARN_EVERY_S``."""

    def __init__(self) -> None:
        self._next_warning_at = self._next_expiry_warning_at = -math.inf

    def check(self, pin: Pin, members: Collection[str]) -> None:
        """Warn if ``pin``, which was committed, has a problem."""
        self.check_expiry(pin)
        if trio.current_time() < self._next_warning_at:
            return
        if problem := problem_of(pin, members):
            self._next_warning_at = trio.current_time() + WARN_EVERY_S
            logger.warning(
                "%s is in the pinset, but %s. Pin.of(cid) makes a pin that all members store. "
                "Further such pins are not reported for %g s",
                pin.cid_text,
                problem,
                WARN_EVERY_S,
            )

    def check_expiry(self, pin: Pin) -> None:
        """Warn if ``pin``, which was committed, has expired."""
        has_expired = pin.expire_at and pin.expire_at < time.time_ns()
        if has_expired and trio.current_time() >= self._next_expiry_warning_at:
            self._next_expiry_warning_at = trio.current_time() + WARN_EVERY_S
            logger.warning(
                "%s was committed with an expiry in the past (%s), so the cluster may remove it at once. "
                "Further such pins are not reported for %g s",
                pin.cid_text,
                listable(pin).to_json()["expire_at"],
                WARN_EVERY_S,
            )
