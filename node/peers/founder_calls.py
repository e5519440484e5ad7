"""The calls between peers that have a list of founders. Each message is JSON in a byte string."""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, Final

import msgspec
from multiaddr import Multiaddr

from keys.peer_id import PeerID
from node.config.founders import MAX_ADDRESS_CHARS, MAX_FOUNDERS
from node.consensus_config import DIAL_TIMEOUT_S
from node.peers.places import MAX_PLACES, Holder
from node.rpc.asking import ask_description
from node.rpc.client import RpcClient
from node.rpc.codecs import EMPTY, message
from node.rpc.errors import MethodMissing, RpcError
from node.rpc.methods import CLUSTER_VERSION, FOUNDER_REPORT, TAKE_PLACE
from raft_over_libp2p import cluster_id
from raft_over_libp2p.host.errors import DialFailed
from raft_over_libp2p.raft.founding import ListReport, Seat
from raft_over_libp2p.transport.founders import Stage
from raft_over_libp2p.types import ServerID

if TYPE_CHECKING:
    from raft_over_libp2p.host.host import PeerSwarm

ASK_S: Final = 3.0
"""For one call that is answered at once."""
_MAX_REFUSAL_CHARS: Final = 200


class Report(msgspec.Struct, frozen=True):
    """The reply of ``Cluster.FounderReport``."""

    founding: ListReport
    holders: Annotated[dict[str, Holder], msgspec.Meta(max_length=MAX_PLACES)] = {}

    @property
    def peer(self) -> PeerID:
        return PeerID.parse(self.founding.seat.server_id)


class Claim(msgspec.Struct, frozen=True):
    """The argument of ``Cluster.TakePlace``. The reply is the caller as a ``Holder``."""

    address: Annotated[str, msgspec.Meta(max_length=MAX_ADDRESS_CHARS)]
    """The caller's entry, or else the DNS name that it announces. It may have neither."""


_REPORT: Final = message("report of a founder", Report, is_json=True)


def _parse_report(data: bytes) -> Report:
    """Return the report in ``data``, or raise ``ValueError``. Its seats may become voters."""
    report = _REPORT.parse(data)
    founding = report.founding
    ids = [str(PeerID.parse(seat.server_id)) for seat in (founding.seat, *founding.seats)]
    if (
        ids[1:] != list(dict.fromkeys(seat.server_id for seat in founding.seats))
        or len(founding.seats) > MAX_FOUNDERS
        or len(founding.refusal) > _MAX_REFUSAL_CHARS
        or not re.match(cluster_id.PATTERN, founding.cluster_id)
        or not re.match(cluster_id.PATTERN, founding.current_id)
    ):
        raise ValueError("a field cannot be used")
    return report


REPORT_FOUNDING: Final = FOUNDER_REPORT.with_codecs(EMPTY, replace(_REPORT, parse=_parse_report))
CLAIM_PLACE: Final = TAKE_PLACE.with_codecs(
    message("claim", Claim, is_json=True), message("holder", Holder, is_json=True)
)


class FounderCalls:
    """Asks other peers. No method raises an error of the network."""

    def __init__(
        self, swarm: PeerSwarm, client: RpcClient, dial_timeout_s: float = DIAL_TIMEOUT_S
    ) -> None:
        self.client = client
        self._dial_s = dial_timeout_s
        self._swarm = swarm

    async def peer_at(self, address: str) -> PeerID | str:
        """Return the peer at ``address`` and connect to it, or return why there is none."""
        try:
            peer = await self._swarm.identify(Multiaddr(address), timeout_s=self._dial_s)
            if peer != self._swarm.peer_id:
                await self._swarm.connect(
                    peer, [Multiaddr(address)], timeout_s=self._dial_s, is_remembered=False
                )
        except (DialFailed, ValueError) as error:
            return str(error)
        return peer

    async def report_of(self, peer: PeerID) -> Report | str:
        """Return the report of ``peer``, or why it has none. A member without a list is active."""
        try:
            report = await REPORT_FOUNDING.call(self.client, peer, None, timeout_s=ASK_S)
        except RpcError as error:
            if not isinstance(error, MethodMissing):
                return str(error)
        else:
            return report if report.peer == peer else "it reports on another peer"
        described = await ask_description(self.client, peer, timeout_s=ASK_S)
        if described.cluster_peers:
            return Report(ListReport(Seat(ServerID(str(peer))), Stage.ACTIVE))
        return described.error or "it has no list of founders; give all the same list"

    async def answers(self, peer: PeerID) -> bool:
        """Tell whether ``peer``, a Go or a Python peer, answers at any known address."""
        with suppress(RpcError):
            await CLUSTER_VERSION.call(self.client, peer, None, timeout_s=ASK_S)
            return True
        return False
