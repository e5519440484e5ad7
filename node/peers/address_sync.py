"""Keeps the address of this peer in the log up to date, and learns missing addresses of others.

A peer whose address has changed asks the leader to log the new one. It uses an RPC of its own for
that: ``LogAddPeer`` would add a peer again that was removed and does not know it yet.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Sequence
from dataclasses import KW_ONLY, dataclass
from typing import TYPE_CHECKING, Final

import trio
from multiaddr import Multiaddr

from node.consensus.member_addresses import learn_missing_addresses, log_address
from node.rpc.client import RpcClient
from node.rpc.errors import CALL_FAILED, MethodMissing, RemoteError
from node.rpc.methods import LOG_PEER_ADDRESS
from node.swarm.own_addresses import is_loopback
from node.work.backoff import Backoff
from node.work.worker import Worker
from pinstate.log_op import LogOp

if TYPE_CHECKING:
    from node.consensus import Consensus
    from node.swarm.addresses import SwarmAddresses


logger = logging.getLogger(__name__)

_SETTLE_S: Final = 2.0
"""A new leader first logs the addresses that it knows. This peer's may be among them."""
_CHECK_EVERY_S: Final = 30.0
_CALL_S: Final = 10.0
"""For the leader to log the address, after it has dialled this peer there."""


@dataclass(eq=False, repr=False)
class AddressSync:
    """Announces this peer's address to the leader whenever the log has another one.

    A leader that has answered is not asked again in its term. A Go leader does not support it, and a leader
    that cannot connect to the address will probably not be able to a minute later.
    """

    _consensus: Consensus
    _addresses: SwarmAddresses
    _client: RpcClient
    _: KW_ONLY
    is_explicit: bool
    """Whether the operator configured the announced addresses."""
    report: Callable[[str], None]
    """Tells the operator that the address was logged."""

    def __post_init__(self) -> None:
        self._answered: object = None
        retry = Backoff(_CHECK_EVERY_S, _CHECK_EVERY_S)
        worker = Worker("address-sync", self._sync, errors=CALL_FAILED, retry=retry)
        self.tasks = (worker,)

    async def _sync(self) -> float:
        consensus, addresses = self._consensus, self._addresses
        await consensus.wait_for_sync(timeout_s=math.inf)
        await trio.sleep(_SETTLE_S)
        await learn_missing_addresses(consensus, addresses, self._client, logging.WARNING)
        address = address_to_log(
            addresses.logged_own,
            addresses.own,
            is_explicit=self.is_explicit,
            is_local=self._is_cluster_local(),
        )
        core = consensus.status().core
        attempt = (address, core.leader, core.term)
        if address is not None and attempt != self._answered:
            line = f"{address}/p2p/{consensus.peer_id}"
            if refusal := await self._announce(line):  # This is normal behind NAT.
                logger.warning("the address of this peer was not logged: %s", refusal)
            else:
                self.report(f"the cluster knows this peer at {line}")
            self._answered = attempt
        return _CHECK_EVERY_S

    def _is_cluster_local(self) -> bool:
        """Tell whether another member has a loopback address, so it runs on this machine."""
        own = self._consensus.peer_id
        known = (self._addresses.known(peer) for peer in self._consensus.peers() if peer != own)
        return any(is_loopback(str(Multiaddr(address))) for address in known if address)

    async def _announce(self, line: str) -> str:
        """Have the leader log ``line``. Return its refusal, or an empty text."""
        op = LogOp.add_peer(line)
        leader = self._consensus.leader()
        if leader == self._consensus.peer_id:
            await log_address(self._consensus, op)
            return ""
        try:
            timeout_s = self._addresses.dial_timeout_s + _CALL_S
            await LOG_PEER_ADDRESS.call(self._client, leader, op.multiaddr, timeout_s=timeout_s)
        except MethodMissing:
            return f"the leader {leader} is a Go peer, which does not log addresses"
        except RemoteError as error:
            return str(error)
        return ""


def address_to_log(
    logged: str | None, own: Sequence[str], *, is_explicit: bool, is_local: bool
) -> str | None:
    """Return the one of ``own`` that should replace the ``logged`` address, or None to keep it.

    A logged address that this peer still has is kept. The exception is a loopback address, logged
    when this machine had no network: it is replaced unless all of the cluster ``is_local`` to this
    machine. A logged DNS name may be this peer's, so it is kept unless the operator configured
    addresses (``is_explicit``). A loopback address never replaces one that other machines can reach.

    Args:
        logged: this peer's address in the log.
        own: this peer's addresses, best first.
        is_explicit: whether the operator configured ``own``.
        is_local: whether other members run on this machine.

    """
    if not own or logged == own[0]:
        return None
    if logged is not None:
        if is_loopback(own[0]) and not is_loopback(logged):
            return None
        if logged in own and (is_local or not is_loopback(logged)):
            return None
        if logged.startswith("/dns") and not is_explicit:
            return None
    return own[0]
