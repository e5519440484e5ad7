"""Opens a libp2p host with the transport, security, muxer and dialler of this package."""

import logging
import os
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Iterator, Sequence
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Final, cast

import libp2p.network.connection.swarm_connection as swarm_connection_module
import trio
from libp2p import new_swarm
from libp2p.abc import IHost, INetStream
from libp2p.crypto.x25519 import create_new_key_pair as create_new_x25519_key_pair
from libp2p.custom_types import StreamHandlerFn, TProtocol
from libp2p.host.basic_host import BasicHost
from libp2p.identity.identify_push.identify_push import push_identify_to_peers
from libp2p.network.config import ConnectionConfig, RetryConfig
from libp2p.network.exceptions import SwarmDialAllFailedError
from libp2p.network.swarm import Swarm
from libp2p.peer.id import ID
from libp2p.peer.peerinfo import PeerInfo
from libp2p.peer.peerstore import PeerStoreError
from libp2p.security.noise.transport import PROTOCOL_ID as NOISE_PROTOCOL
from libp2p.security.tls.transport import PROTOCOL_ID as TLS_PROTOCOL
from multiaddr import Multiaddr

from keys.cluster_secret import ClusterSecret
from keys.errors import InvalidClusterSecret
from keys.identity import Identity
from keys.peer_id import PeerID
from raft_over_libp2p.deprecation import warn_deprecated
from raft_over_libp2p.host import limits
from raft_over_libp2p.host.circuit_wire import HOP_PROTOCOL, STOP_PROTOCOL
from raft_over_libp2p.host.circuits import Circuits
from raft_over_libp2p.host.connections import direct_connection
from raft_over_libp2p.host.dialing import DIALLING, AddressBook, Dialler
from raft_over_libp2p.host.endpoint import is_same_port, why_cannot_listen
from raft_over_libp2p.host.errors import DialFailed, ListenFailed
from raft_over_libp2p.host.key_pair import key_pair_of
from raft_over_libp2p.host.program_streams import ProgramStreams, mark_as_programs
from raft_over_libp2p.host.record_layer import NoiseSecurity, TLSSecurity
from raft_over_libp2p.host.relay import Relay
from raft_over_libp2p.host.tcp import TCPTransport
from raft_over_libp2p.host.yamux import BareHandler, BareProtocols, YamuxMuxer, YamuxStream
from raft_over_libp2p.raft.single_error import single_error
from raft_over_libp2p.threads import check_trio
from raft_over_libp2p.transport.host_checks import BUILT_IN, StreamGuard
from raft_over_libp2p.transport.streams import PeerUnreachable
from raft_over_libp2p.types import ServerID

_ADDRESS_HINT: Final = "write an address as /ip4/0.0.0.0/tcp/9000"

_log = logging.getLogger(__name__)


class AnnouncingHost(BasicHost):
    """A host that sends its peers an identify push when it starts or stops to serve a protocol.

    py-libp2p pushes new listen addresses only. A Go peer that connected earlier would not learn
    of the change as long as the connection lasts.
    """

    def __init__(
        self,
        network: Swarm,
        transport: TCPTransport,
        *,
        is_private: bool,
        advertised: Sequence[Multiaddr] | None,
        dial_timeout_s: float,
    ) -> None:
        """Use ``network``, and give it the muxer and the stream guard of this package."""
        self.advertised = tuple(advertised or ())
        """The addresses in identify's answer, if not those that the host listens on."""
        self.hides_listen_addrs = advertised is not None
        """Whether identify's answer has no address while ``advertised`` is empty."""
        self.is_private = is_private
        """Whether only peers with the cluster's secret can connect."""
        self.book = AddressBook()
        self.dialler = Dialler(network, self.book)
        self.relay = Relay(network)
        self.circuits = Circuits(network, transport, self.dialler, dial_timeout_s)
        self._bare = BareProtocols()
        self._program_streams = ProgramStreams(self._bare.is_member)
        # py-libp2p ignores a muxer class registered for yamux (upstream fault 12), so replace its negotiator.
        network.upgrader.muxer_multistream = YamuxMuxer(self._bare)
        self._changed = trio.Event()
        super().__init__(
            network, addrs_factory=self._announced, disable_identify_address_discovery=True
        )
        network.set_stream_handler(StreamGuard(network.common_stream_handler, guards_program=True))

    def _announced(self, listening: Sequence[Multiaddr]) -> list[Multiaddr]:
        return list(self.advertised if self.advertised or self.hides_listen_addrs else listening)

    async def dial(
        self, peer: ServerID, timeout_s: float, addresses: Sequence[Multiaddr] = ()
    ) -> None:
        """Connect for the Raft transport, and try ``addresses`` first."""
        try:
            await self.dialler.connect(ID.from_base58(peer), addresses, timeout_s=timeout_s)
        except DialFailed as error:
            raise PeerUnreachable(str(error)) from error

    async def connect(self, peer_info: PeerInfo) -> None:
        """Connect with the dialler of this package, in which a failed dial blocks no later one.

        Raises:
            SwarmException: no address answered within ``CONNECT_S``.

        """
        peer, addresses = peer_info.peer_id, peer_info.addrs
        self.peerstore.add_addrs(peer, addresses, limits.CONNECT_ADDRESSES_KEPT_S)
        await self._connect(peer, addresses)

    async def _connect(self, peer: ID, addresses: Sequence[Multiaddr] = ()) -> None:
        try:
            await self.dialler.connect(peer, addresses, timeout_s=limits.CONNECT_S)
        except DialFailed as error:
            raise SwarmDialAllFailedError(f"unable to connect to {peer}: {error}", peer) from error

    async def new_stream(self, peer_id: ID, protocol_ids: Sequence[TProtocol]) -> INetStream:
        if not self.dialler.is_connected(peer_id):
            await self._connect(peer_id)
        stream = await super().new_stream(peer_id, protocol_ids)
        if not str(stream.get_protocol()).startswith(BUILT_IN):
            mark_as_programs(stream)
        return stream

    async def announce_changes(self) -> None:
        """Push each change to the connected peers, until cancelled."""
        while True:
            await self._changed.wait()
            # One push announces all handlers that are registered together.
            await trio.lowlevel.checkpoint()
            self._changed = trio.Event()
            with trio.move_on_after(limits.IDENTIFY_PUSH_S), suppress(DialFailed), DIALLING:
                await push_identify_to_peers(self)
            await trio.sleep(limits.IDENTIFY_PUSH_PAUSE_S)

    def set_stream_handler(self, protocol_id: TProtocol, stream_handler: StreamHandlerFn) -> None:
        """Serve a protocol of the program. The open streams are limited, and not their rate."""
        self._bare.remove(protocol_id)
        self._add_handler(protocol_id, partial(self._program_streams.serve, stream_handler))

    def _add_handler(self, protocol_id: TProtocol, stream_handler: StreamHandlerFn) -> None:
        if protocol_id not in self.multiselect.handlers:
            self._changed.set()
        super().set_stream_handler(protocol_id, stream_handler)

    def set_members(self, members: Collection[str]) -> None:
        """Allow ``members`` (peer IDs) to open streams at a higher rate than other peers."""
        self._bare.members = frozenset(members)

    def set_bare_stream_handler(self, protocol_id: TProtocol, stream_handler: BareHandler) -> None:
        """Serve a protocol of this package within the rates, and without py-libp2p's stream wrapper."""
        # Identify lists this handler, and streams whose proposal comes late use it. The handler
        # uses only methods that both kinds of stream have.
        self._add_handler(protocol_id, cast("StreamHandlerFn", stream_handler))
        self._bare.set(protocol_id, stream_handler)

    def remove_stream_handler(self, protocol_id: TProtocol) -> None:
        if protocol_id in self.multiselect.handlers:
            self._changed.set()
        self._bare.remove(protocol_id)
        super().remove_stream_handler(protocol_id)


@dataclass(frozen=True, slots=True)
class PeerSwarm:
    """A running host with its address book and dialler."""

    host: AnnouncingHost
    peer_id: PeerID
    book: AddressBook
    dialler: Dialler
    _swarm: Swarm
    _transport: TCPTransport

    @property
    def listen_addrs(self) -> tuple[Multiaddr, ...]:
        """The addresses that it listens on, with actual ports and without the peer ID."""
        return tuple(self.host.get_transport_addrs())

    @property
    def circuits(self) -> Circuits:
        """This peer's connections through relays."""
        return self.host.circuits

    @property
    def relay(self) -> Relay:
        """The circuits that this peer carries for others."""
        return self.host.relay

    def use_relays(
        self,
        is_member: Callable[[str], bool],
        *,
        is_relay: bool,
        call_protocols: Collection[str] = (),
    ) -> None:
        """Connect through other members where a direct dial fails, and accept such connections.

        ``is_member`` takes a peer ID. With ``is_relay``, this peer also relays for the members.
        ``call_protocols`` have one stream for each call. Their calls end before a circuit is replaced.
        """
        self.circuits.is_member, self.circuits.call_protocols = is_member, call_protocols
        self.dialler.dial_relayed = self.circuits.dial
        self._serve_muxed(STOP_PROTOCOL, self.circuits.accept)
        if is_relay:
            self.relay.is_member = is_member
            self._serve_muxed(HOP_PROTOCOL, self.relay.serve)

    def _serve_muxed(self, protocol: str, handler: BareHandler) -> None:
        """Pass ``handler`` the muxer's own stream, also if py-libp2p has negotiated and wrapped it."""

        async def serve(stream: YamuxStream) -> None:
            await handler(getattr(stream, "muxed_stream", stream))

        self.host.set_bare_stream_handler(TProtocol(protocol), serve)

    def is_behind_nat(self, peer: PeerID) -> bool:
        """Tell whether ``peer`` is connected from an IP address that is not among its known addresses."""
        connection = direct_connection(self._swarm, ID(peer.multihash))
        remote = connection.get_remote_address() if connection else None
        return remote is not None and not any(
            remote[0] in str(address).split("/") for address in self.addresses(peer)
        )

    def circuit_addresses(self, peer: PeerID) -> list[Multiaddr]:
        """Return the addresses at which others reach ``peer`` through this peer, without its ID."""
        if not self.relay.reaches(ID(peer.multihash)):
            return []
        # One address is enough: the peer that asks is connected to this one, and does not dial it.
        own = self.addresses(self.peer_id)[:1]
        return [Multiaddr(f"{address}/p2p/{self.peer_id}/p2p-circuit") for address in own]

    async def listen(self, multiaddrs: Sequence[Multiaddr | str]) -> None:
        """Listen on ``multiaddrs`` in addition to the present addresses.

        Register stream handlers first. A Go peer asks for the protocols once, when it has
        connected, and needs more steps to open a stream of a protocol that was not in the answer.

        TCP and WebSocket cannot share a port. As in Go, the later address is skipped.

        Raises:
            ListenFailed: one address failed; the others were closed again.

        """
        opened: list[Multiaddr] = []
        try:
            for address in _listen_addresses_of(multiaddrs):
                if any(is_same_port(str(address), earlier) for earlier in self._swarm.listeners):
                    _log.warning("not listening on %s: an earlier address has its port", address)
                    continue
                await _listen(self._swarm, self._transport, address)
                opened.append(address)
        except ListenFailed:
            for address in opened:
                await self._swarm.listeners.pop(str(address)).close()
            raise

    def advertise(self, addresses: Iterable[Multiaddr | str]) -> None:
        """Tell other peers that this one has ``addresses``; do this before they connect.

        Otherwise they learn the addresses that it listens on. They cannot dial 0.0.0.0.

        Raises:
            ValueError: an address is malformed.

        """
        self.host.advertised = tuple(_multiaddrs_of(addresses))

    def addresses(self, peer: PeerID) -> Sequence[Multiaddr]:
        """Return the known addresses of ``peer``, which may be this peer, without its ID."""
        if peer == self.peer_id:
            return self.host.advertised or self.listen_addrs
        return self.dialler.addresses(ID(peer.multihash))

    def remember(self, peer: PeerID | ServerID, addresses: Sequence[Multiaddr]) -> None:
        """Add ``addresses`` to the address book, before the known ones of ``peer``."""
        self.book.add(ID.from_base58(str(peer)), addresses)

    def set_addresses(self, peer: PeerID, addresses: Sequence[Multiaddr]) -> None:
        """Replace the addresses of ``peer``; without addresses, forget also those it announced."""
        peer_id = ID.from_base58(str(peer))
        self.book.set(peer_id, addresses)
        if not addresses:
            # py-libp2p clears expired addresses, too, but then raises.
            with suppress(PeerStoreError):
                self.host.get_peerstore().clear_addrs(peer_id)

    async def connect(
        self,
        peer: PeerID | ServerID,
        addresses: Sequence[Multiaddr] = (),
        *,
        timeout_s: float = 3.0,
        is_remembered: bool = True,
    ) -> None:
        """Connect to ``peer`` unless it is connected, and add ``addresses`` to the address book.

        Raises:
            DialFailed: no address answered within ``timeout_s``.

        """
        peer_id = ID.from_base58(str(peer))
        if is_remembered and addresses:
            self.book.add(peer_id, addresses)
        await self.dialler.connect(peer_id, addresses, timeout_s=timeout_s)

    async def check_address(
        self, peer: PeerID | ServerID, address: Multiaddr, *, timeout_s: float = 3.0
    ) -> None:
        """Check that ``peer``, and no other peer, answers at ``address``.

        Raises:
            DialFailed: no peer, or another one, answers at ``address``.

        """
        peer_id = ID.from_base58(str(peer))
        await self.dialler.check_address(peer_id, address, timeout_s=timeout_s)

    async def identify(self, address: Multiaddr, *, timeout_s: float = 3.0) -> PeerID:
        """Return the peer that answers at ``address``, which may be this one.

        Raises:
            DialFailed: no peer of this network answers there.

        """
        found = await self.dialler.identify(address, timeout_s=timeout_s)
        return PeerID.from_bytes(found.to_bytes())

    async def dial(self, peer: ServerID, timeout_s: float) -> None:
        """Connect for the Raft transport (``raft_over_libp2p.transport.streams.Dial``)."""
        await self.host.dial(peer, timeout_s)

    def forget(self, peer: PeerID | ServerID) -> None:
        """Deprecated: use :meth:`set_addresses`."""
        warn_deprecated("PeerSwarm.forget", "set_addresses(peer, ())")
        self.set_addresses(PeerID.parse(str(peer)), ())

    async def probe(
        self, peer: PeerID | ServerID, address: Multiaddr, *, timeout_s: float = 3.0
    ) -> None:
        """Deprecated: use :meth:`check_address`."""
        warn_deprecated("PeerSwarm.probe", "check_address")
        await self.check_address(peer, address, timeout_s=timeout_s)


@asynccontextmanager
async def open_host(
    identity: Identity | str | os.PathLike[str],
    *listen: str | Multiaddr,
    secret: ClusterSecret | str | None = None,
) -> AsyncIterator[IHost]:
    """Run a py-libp2p host for ``Raft.serve`` until the block ends.

    Args:
        identity: the private key, or its file. A missing file is created.
        listen: TCP addresses, such as ``/ip4/0.0.0.0/tcp/9000``; for WebSocket add ``/ws``.
        secret: 64 hex digits. Only peers with the same secret can connect. Connections are encrypted
            and authenticated in any case.

    Raises:
        InvalidIdentity, InvalidClusterSecret: the key or the secret is malformed.
        ListenFailed: an address is in use, or does not belong to this machine.

    """
    secret = _secret_of(secret)  # A traceback may show local variables, so none keeps the text.
    async with open_swarm(identity, secret, listen) as swarm:
        yield swarm.host


@contextmanager
def libp2p_off_stderr() -> Iterator[None]:
    """Give py-libp2p's logger a handler. Without one, it writes to stderr for each failed dial."""
    quiet = logging.NullHandler()
    logging.getLogger("libp2p").addHandler(quiet)
    try:
        yield
    finally:
        logging.getLogger("libp2p").removeHandler(quiet)


@asynccontextmanager
async def open_swarm(
    identity: Identity | str | os.PathLike[str],
    secret: ClusterSecret | str | None = None,
    listen_multiaddrs: Sequence[Multiaddr | str] = (),
    *,
    previous_secret: ClusterSecret | str | None = None,
    max_connections: int = limits.MAX_CONNECTIONS,
    dial_timeout_s: float = limits.CIRCUIT_DIAL_S,
    announce_multiaddrs: Sequence[Multiaddr | str] | None = None,
) -> AsyncIterator[PeerSwarm]:
    """Run a host with ``identity`` in the private network of ``secret`` until the block ends.

    As for :func:`open_host`, ``identity`` may be a key file, which is created if it is missing. Each secret
    may be 64 hex digits, and each address a text.

    Peers that still have only the ``previous_secret`` are in the same network.

    Without ``listen_multiaddrs`` the host only dials, until :meth:`PeerSwarm.listen` is called.
    ``dial_timeout_s`` limits each direct dial that would replace a circuit. A value above the default
    also gives a circuit more time to open.
    ``announce_multiaddrs`` is deprecated: use :meth:`PeerSwarm.advertise`.

    Raises:
        InvalidIdentity, InvalidClusterSecret: the key or a secret is malformed.
        OSError: the key file cannot be read or created.
        ListenFailed: one of ``listen_multiaddrs`` is malformed, or the host cannot listen on it.

    """
    secret, previous_secret = _secret_of(secret), _secret_of(previous_secret, "previous_secret")
    check_trio(
        "a libp2p host",
        "do not enter open_host(...), but pass it as the host to AsyncioConsensus.open, "
        "AsyncioRaft.serve or their blocking forms",
    )
    listen_multiaddrs = _listen_addresses_of(listen_multiaddrs)
    advertised = None if announce_multiaddrs is None else _multiaddrs_of(announce_multiaddrs)
    # This comes last, so that a wrong argument creates no key file.
    identity = _identity_of(identity)
    _give_libp2p_its_own_logger()
    transport = TCPTransport(
        None if secret is None else secret.reveal(),
        None if previous_secret is None else previous_secret.reveal(),
    )
    swarm = _new_swarm(identity, transport, max_connections)
    host = AnnouncingHost(
        swarm,
        transport,
        is_private=secret is not None,
        advertised=advertised,
        dial_timeout_s=dial_timeout_s,
    )
    if announce_multiaddrs is not None:
        warn_deprecated("open_swarm(announce_multiaddrs)", "PeerSwarm.advertise")
    failure: BaseException | None = None
    async with AsyncExitStack() as stack:
        stack.enter_context(single_error())  # Ctrl-C can arrive in any task of the host.
        stack.enter_context(libp2p_off_stderr())
        await stack.enter_async_context(aclosing(transport))
        await stack.enter_async_context(host.run(listen_addrs=[]))
        nursery = await stack.enter_async_context(trio.open_nursery())
        nursery.start_soon(host.announce_changes)
        await nursery.start(host.circuits.run)
        try:
            # The auto-connector dials every peer in the peerstore, also removed members.
            await swarm.auto_connector.stop()
            peer_swarm = PeerSwarm(
                host, identity.peer_id, host.book, host.dialler, swarm, transport
            )
            await peer_swarm.listen(listen_multiaddrs)
            yield peer_swarm
        except (Exception, KeyboardInterrupt, SystemExit) as error:  # noqa: BLE001 - raised below
            failure = error
        nursery.cancel_scope.cancel()
    if failure is not None:
        # Raised outside the nursery, so the caller gets the error itself and not a group.
        raise failure


def _identity_of(given: object) -> Identity:
    """Return the identity that ``given`` is, or that the file ``given`` has. A missing file is created."""
    if isinstance(given, Identity):
        return given
    if isinstance(given, str | os.PathLike):
        return Identity.load_or_create(given)
    raise TypeError(
        f"identity must be a keys.Identity or the path of its file, not {type(given).__name__}"
    )


def _secret_of(given: object, argument: str = "secret") -> ClusterSecret | None:
    """Return the secret that ``given`` is, or has as hex digits. No error shows ``given``."""
    if given is None or isinstance(given, ClusterSecret):
        return given
    if not isinstance(given, str):
        raise TypeError(
            f"{argument} must be a keys.ClusterSecret or 64 hex digits, not {type(given).__name__}"
        )
    try:
        return ClusterSecret.from_hex(given)
    except InvalidClusterSecret as error:
        raise InvalidClusterSecret(f"{argument}: {error}") from None


def _multiaddrs_of(given: Iterable[Multiaddr | str]) -> list[Multiaddr]:
    """Return the addresses in ``given``, which may also be one address.

    Raises:
        ValueError: an address is malformed.

    """
    # Both types can be iterated, which would yield characters or protocols.
    addresses = [given] if isinstance(given, str | Multiaddr) else given
    try:
        return [Multiaddr(address) for address in addresses]
    except ValueError as error:
        raise ValueError(f"{error}; {_ADDRESS_HINT}") from error
    except TypeError as error:
        raise TypeError(f"{given!r} is no list of addresses; {_ADDRESS_HINT}") from error


def _listen_addresses_of(given: Iterable[Multiaddr | str]) -> list[Multiaddr]:
    """Like :func:`_multiaddrs_of`, but raise ``ListenFailed`` for a malformed address."""
    try:
        return _multiaddrs_of(given)
    except ValueError as error:
        raise ListenFailed(str(error)) from error


def _new_swarm(identity: Identity, transport: TCPTransport, max_connections: int) -> Swarm:
    key_pair = key_pair_of(identity)
    swarm = new_swarm(
        key_pair=key_pair,
        transports=[transport],
        # py-libp2p's default also offers plaintext and secio.
        sec_opt={
            NOISE_PROTOCOL: NoiseSecurity(
                key_pair, noise_privkey=create_new_x25519_key_pair().private_key
            ),
            TLS_PROTOCOL: TLSSecurity(key_pair),
        },
        connection_config=ConnectionConfig(
            max_connections=max_connections,
            high_watermark=max_connections,
            min_connections=0,
            low_watermark=0,
        ),
        retry_config=RetryConfig(max_retries=0),
    )
    if not isinstance(swarm, Swarm):
        raise TypeError(f"py-libp2p made a {type(swarm).__name__}, not a Swarm")
    return swarm


async def _listen(swarm: Swarm, transport: TCPTransport, address: Multiaddr) -> None:
    if unsupported := why_cannot_listen(str(address)):
        raise ListenFailed(f"cannot listen on {address}: {unsupported}", address=str(address))
    if not await swarm.listen(address):
        # py-libp2p reports only that it failed (upstream fault 14); the transport keeps the reason.
        message = f"cannot listen on {address}: {transport.listen_failure}"
        raise ListenFailed(message, address=str(address), errno=transport.listen_errno)


def _give_libp2p_its_own_logger() -> None:
    """Replace the ``logging`` module in one module of py-libp2p by a logger of its name.

    That module calls ``logging.debug()``, which adds a handler to the root logger of a program
    that has not configured logging (upstream fault 17).
    """
    name = swarm_connection_module.__name__
    setattr(swarm_connection_module, "logging", logging.getLogger(name))  # noqa: B010
