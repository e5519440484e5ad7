"""Finds the errors of a pin that no member reports, such as holders that left the cluster."""

from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import replace
from typing import Final

from keys.errors import InvalidPeerID
from keys.peer_id import PeerID
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate.pin import Pin, PinType

_REPAIR: Final = "run `raft-node pin repair`"
_LEFT: Final = f"this holder is not a member of the cluster; {_REPAIR}"
_NO_IPFS: Final = f"this holder has no IPFS daemon; give it one, or {_REPAIR}"
_NOT_ALLOCATED: Final = f"the pin is allocated to no member; {_REPAIR}"
_NO_IPFS_ANYWHERE: Final = (
    "no member has an IPFS daemon to store the pin; set ipfs_connector.ipfshttp.node_multiaddress"
)


class Orphans:
    """Compares the allocations of pins with the members."""

    def __init__(
        self, own: PeerID, members: Collection[PeerID], without_ipfs: Collection[PeerID]
    ) -> None:
        self._own = own
        self._members = {peer.multihash for peer in members}
        self.storing = self._members - {peer.multihash for peer in without_ipfs}
        """The multihashes of the members that have an IPFS daemon."""

    def complete(
        self,
        pin: Pin,
        infos: dict[PeerID, PinInfo],
        failure: Callable[[PeerID, str], PinInfo],
    ) -> None:
        """Add the errors of ``pin`` to ``infos``. ``failure`` makes a CLUSTER_ERROR with a reason."""
        for peer, reason in self.errors_of(pin).items():
            infos[peer] = failure(peer, reason)
        if not (reason := self.shortage_of(pin)):
            return
        own = infos.get(self._own)
        if own is None or (own.status == TrackerStatus.REMOTE and not own.error):
            infos[self._own] = failure(self._own, reason)
        elif not own.error:  # The error must not hide a copy.
            infos[self._own] = replace(own, error=reason)

    @staticmethod
    def shortage_of(pin: Pin) -> str:
        """Return an error if ``pin`` has holders, but too few."""
        count, least = len(pin.allocations or ()), pin.replication_factor_min
        if pin.type == PinType.META or not 0 < count < least:
            return ""
        return f"the pin has {count} of {least} needed holders; add members and {_REPAIR}"

    def errors_of(self, pin: Pin) -> dict[PeerID, str]:
        """Return the reason for each holder that will never store ``pin``.

        A status needs a peer, so this peer stands in if the pin has no holder.
        """
        if pin.type == PinType.META:
            return {}
        if pin.is_everywhere:
            return {} if self.storing else {self._own: _NO_IPFS_ANYWHERE}
        errors = {}
        for holder in pin.allocations or ():
            if holder not in self.storing:
                with suppress(InvalidPeerID):
                    errors[PeerID(holder)] = _NO_IPFS if holder in self._members else _LEFT
        if not errors and self.storing.isdisjoint(pin.allocations or ()):
            return {self._own: _NOT_ALLOCATED}
        return errors
