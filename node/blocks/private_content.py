"""Keeps the content of a private Kubo from members whose Kubos may publish it.

Invariants:

1. A peer with a private managed Kubo sends a block to a member only after :meth:`PrivateContent.check`.
2. Without ``allow_public_kubos``, a member passes only if it has said that it has a private managed Kubo,
   or no Kubo. A member that does not answer gets nothing.
3. An answer counts only while the connections to its member stay the same. A member must restart to change
   its Kubo, and then has new connections.
4. A member that gets no blocks is no candidate for new copies, so no repair waits for it.
"""

from collections.abc import Callable, Iterable
from typing import Final

from keys.peer_id import PeerID
from node.config.settings import ALLOW_PUBLIC_KUBOS, KuboConfig
from node.errors import Cause, IPFSError
from node.ipfs.daemon import IPFSDaemon
from node.rpc.asking import ask_all
from node.rpc.client import RpcClient
from node.rpc.errors import CallNotSent, MethodMissing
from node.rpc.ipfs_network import IPFS_NETWORK, IPFSNetwork
from node.rpc.limits import SERVED_S
from node.rpc.methods import PEER_REPORT
from node.rpc.remote_method import Method
from node.work.worker import Worker

_LOOK_S: Final = 1.0
_MAX_QUESTIONS: Final = 4
_WITHHELD: Final = (
    "private content is withheld from a member without a private managed Kubo, which may publish it. "
    f"To allow that, set {ALLOW_PUBLIC_KUBOS} on the members with a private Kubo"
)


class PrivateContent:
    """Decides which members get this peer's blocks."""

    def __init__(
        self, own: IPFSNetwork, client: RpcClient, connections_to: Callable[[PeerID], object]
    ) -> None:
        """``connections_to`` returns a value that changes with each new connection to a peer."""
        self.own = own
        self._client = client
        self._connections_to = connections_to
        self._answers: dict[PeerID, tuple[object, bool]] = {}

    def tasks(self, others: Callable[[], Iterable[PeerID]]) -> list[Worker]:
        """Return the task that keeps :meth:`denied` up to date for the ``others`` of the members."""

        async def step() -> None:
            members = list(others())
            self._answers = {each: self._answers[each] for each in members if each in self._answers}
            # Only a new connection causes a call. A member that does not answer keeps its last answer.
            await ask_all(filter(self._connections_to, members), self.may_get_blocks)

        return [Worker("member-kubos", step, interval_s=_LOOK_S)] if self.own.withholds else []

    def denied(self) -> set[PeerID]:
        """Return the members that are known to get no blocks from this peer."""
        return {member for member, (_, is_safe) in self._answers.items() if not is_safe}

    def methods(self) -> dict[str, Method]:
        """Return the RPC method that other peers call."""

        async def tell(_caller: PeerID, _: None) -> IPFSNetwork:
            return self.own

        return IPFS_NETWORK.handler(tell)

    async def check(self, member: PeerID) -> None:
        """Raise ``IPFSError`` unless ``member`` may get blocks, or ``RpcError`` if it does not answer."""
        if not await self.may_get_blocks(member):
            raise IPFSError(_WITHHELD, Cause.WITHHELD)

    async def may_get_blocks(self, member: PeerID) -> bool:
        """Tell whether ``member`` may get blocks. Raises ``RpcError``."""
        if not self.own.withholds:
            return True
        for _ in range(_MAX_QUESTIONS):
            connections = self._connections_to(member)
            if not connections or connections != self._answers.get(member, (None,))[0]:
                is_safe = await self._keeps_private(member)
                self._answers[member] = connections, is_safe
            # The member may have restarted since it answered.
            if connections and connections == self._connections_to(member):
                return self._answers[member][1]
        raise CallNotSent(f"the connections to {member} keep changing")

    async def _keeps_private(self, member: PeerID) -> bool:
        try:
            network = await IPFS_NETWORK.call(self._client, member, None, timeout_s=SERVED_S)
        except MethodMissing:
            return await self._reports_private(member)
        return network.kubo != "other"

    async def _reports_private(self, member: PeerID) -> bool:
        """Ask a member that runs release 0.8, or only ``Consensus``. A Go member has no report."""
        try:
            report = await PEER_REPORT.call(self._client, member, None, timeout_s=SERVED_S)
        except MethodMissing:
            return False
        kubo = report.content and report.content.kubo
        return bool(kubo.key_fingerprint) if kubo else not report.has_ipfs


def network_of(ipfs: IPFSDaemon, config: KuboConfig | None) -> IPFSNetwork:
    """Return what the peer with ``ipfs`` and the managed Kubo ``config`` tells the others."""
    if config and config.is_private:
        return IPFSNetwork("private", config.allows_public_kubos, config.is_chosen)
    return IPFSNetwork("other" if ipfs.has_daemon else "none")
