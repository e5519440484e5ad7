"""The transport over libp2p streams, compatible with go-libp2p-raft."""

import hmac
from collections.abc import Collection, Mapping, Sequence
from contextlib import ExitStack
from functools import partial

import trio
from libp2p.abc import IHost
from trio import TaskStatus

from raft_over_libp2p.core.events import CallFailed
from raft_over_libp2p.core.messages import InstallSnapshotRequest
from raft_over_libp2p.core.ready import Call, Output
from raft_over_libp2p.errors import LocalProtocolError
from raft_over_libp2p.transport.inbound import Inbound
from raft_over_libp2p.transport.interface import Deliver, Link, SnapshotExchange, UntilReady
from raft_over_libp2p.transport.lanes import lane_of
from raft_over_libp2p.transport.outbound import OutboundPeer
from raft_over_libp2p.transport.streams import Dial, HostAdapter
from raft_over_libp2p.transport.timing import TransportTiming
from raft_over_libp2p.types import ServerID
from raft_over_libp2p.wire.protocols import PROTOCOLS, encode_any_request


class Libp2pTransport:
    """A :class:`~raft_over_libp2p.transport.interface.Transport` over a py-libp2p host.

    The application starts and stops the host. The host must know the addresses of the members, in
    its peerstore or through ``dial``.
    """

    def __init__(
        self,
        host: IHost,
        timing: TransportTiming | None = None,
        *,
        dial: Dial | None = None,
        until_ready: UntilReady | None = None,
    ) -> None:
        """Create a transport on ``host``.

        ``dial`` replaces the host's own way to connect to a peer. Without ``until_ready``, peers
        must always be able to apply entries.

        Raises:
            LocalProtocolError: the host prefers mplex.

        """
        self._host = HostAdapter(host, dial)
        self._host_claim = self._host.new_claim()
        self.greeting_key = hmac.digest(host.get_private_key().to_bytes(), b"cluster ID", "sha256")
        self._timing = timing or TransportTiming()
        self._until_ready = until_ready
        self._inbound = Inbound(self._host.server_id)
        self._members: frozenset[ServerID] = frozenset()
        self._peers: dict[ServerID, OutboundPeer] = {}
        self._deliver: Deliver | None = None
        self._nursery: trio.Nursery | None = None
        self._snapshots: SnapshotExchange | None = None

    @property
    def server_id(self) -> ServerID:
        """The ID of this server, which is the host's peer ID."""
        return self._host.server_id

    @property
    def refused(self) -> Mapping[str, int]:
        """Number of inbound streams that were closed because of the peer, by type of error."""
        return self._inbound.refused

    async def run(
        self,
        deliver: Deliver,
        snapshots: SnapshotExchange | None = None,
        *,
        task_status: TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        async with trio.open_nursery() as nursery:
            self._nursery, self._deliver, self._snapshots = nursery, deliver, snapshots
            serving = ExitStack()
            try:
                serving.enter_context(self._host_claim.held())
                self._inbound.open(deliver, snapshots)
                self._host.open_to(self._connection_changed)
                for protocol in PROTOCOLS:
                    serve = partial(self._inbound.serve, protocol)
                    serving.enter_context(self._host.serving(serve, protocol.protocol_id))
                for peer in self._members:
                    self._peer(peer)
                task_status.started()
                await trio.sleep_forever()
            finally:
                serving.close()
                self._host.close()
                self._inbound.close()
                self._peers.clear()
                self._nursery = self._deliver = None

    def send(self, outputs: Sequence[Output]) -> None:
        if self._deliver is None:
            return  # The transport does not run, so no outcome can be delivered.
        for output in outputs:
            if isinstance(output, Call):
                self._call(output)
            else:
                self._inbound.reply(output.call, output.response)

    def set_members(self, members: Collection[ServerID]) -> None:
        self._members = frozenset(members) - {self.server_id}
        self._host_claim.note_members(members)
        self._inbound.set_members(members)
        if not self._host_claim.is_contested:  # Otherwise the other server's members must stay.
            self._host.set_members(members)
        if self._nursery is None:
            return
        for peer in self._members:
            self._peer(peer)
        for peer, outbound in list(self._peers.items()):
            outbound.set_member(is_member=peer in self._members)
            outbound.look_again()
            if peer not in self._members and outbound.is_idle:
                outbound.scope.cancel()
                del self._peers[peer]

    def links(self) -> Mapping[ServerID, Link]:
        return {
            peer: (
                self._peers[peer].link()
                if peer in self._peers
                else Link(peer=peer, is_connected=False, last_error="not started")
            )
            for peer in sorted(self._members)
        }

    def _call(self, output: Call) -> None:
        own_id = self._host.server_id
        if output.peer == own_id and self._deliver is not None:
            self._deliver(CallFailed(output.call, "a server cannot call itself"))
            return
        peer, request = self._peer(output.peer), output.request
        data = encode_any_request(request, own_id)
        if isinstance(request, InstallSnapshotRequest):
            peer.send_snapshot(output.call, request, data)
        else:
            peer.call(lane_of(request), output.call, request, data)

    def _peer(self, peer: ServerID) -> OutboundPeer:
        """Return the connection to ``peer``, and start it if necessary."""
        outbound = self._peers.get(peer)
        if outbound is None:
            if self._nursery is None or self._deliver is None:
                raise LocalProtocolError("this transport is not running")
            outbound = OutboundPeer(
                peer, self._host, self._timing, self._deliver, self._snapshots, self._until_ready
            )
            outbound.set_member(is_member=peer in self._members)
            self._peers[peer] = outbound
            self._nursery.start_soon(outbound.run)
        return outbound

    def _connection_changed(self, peer: ServerID, came: bool) -> None:  # noqa: FBT001
        if peer in self._peers:
            self._peers[peer].look_again(came=came)
