"""The adapter for plain py-libp2p hosts, which protects the transport from their faults."""

import contextlib
import gc
import socket
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing
from libp2p import new_host
from libp2p.abc import IHost
from libp2p.crypto.ed25519 import create_new_key_pair
from libp2p.protocol_muxer.multiselect_communicator import MultiselectCommunicator
from multiaddr import Multiaddr

from raft_over_libp2p.transport.streams import (
    RAFT_PROTOCOL,
    HostAdapter,
    PeerUnreachable,
    RaftStream,
    StreamBroken,
)
from raft_over_libp2p.types import ServerID
from tests.support.raft.hosts import closes_sockets, running_host  # noqa: F401
from tests.support.raft.stock_peers import stock_host
from tests.unit.raft_over_libp2p.transport.echoes import MESSAGE, echo, know, refusing

NOBODY = ServerID("12D3KooWD3eckifWpRn9wQpMG9R9hX3sD158z7EqHWmweQAJU5SA")


def id_of(host: IHost) -> ServerID:
    return ServerID(str(host.get_id()))


@asynccontextmanager
async def adapter_pair() -> AsyncIterator[tuple[HostAdapter, HostAdapter, IHost, IHost]]:
    async with stock_host() as one, stock_host() as two:
        adapters = HostAdapter(one), HostAdapter(two)
        for adapter in adapters:
            adapter.open_to(lambda _peer, _came: None)
        know(one, id_of(two), *two.get_transport_addrs())
        yield *adapters, one, two
        for adapter in adapters:
            adapter.close()


@pytest.fixture
def silent() -> Iterator[Multiaddr]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield Multiaddr(f"/ip4/127.0.0.1/tcp/{listener.getsockname()[1]}")


@pytest.fixture
def no_collection() -> Iterator[None]:
    gc.disable()
    yield
    gc.enable()


@pytest.mark.usefixtures("no_collection")
@pytest.mark.parametrize("kind", ["own", "noise"])
async def test_failed_write_frees_its_data_without_the_garbage_collector(kind: str) -> None:
    """If a failed write kept its buffer, a leader's memory would grow while a follower is stalled."""
    async with running_host(kind) as one, running_host(kind) as two:
        HostAdapter(two).serve(echo)
        know(one, id_of(two), *two.get_transport_addrs())
        stream = await HostAdapter(one).open_stream(id_of(two), 20)
        await stream.reset()
        before = sys.getrefcount(MESSAGE)

        with contextlib.suppress(StreamBroken):
            await stream.write(MESSAGE, 20)
            pytest.fail("the write succeeded")
        await trio.lowlevel.checkpoint()

        assert before == sys.getrefcount(MESSAGE)


@pytest.mark.slow
async def test_a_handler_that_raises_does_not_end_the_host() -> None:
    """Upstream fault 1."""

    async def broken(stream: RaftStream) -> None:
        await stream.read()
        raise RuntimeError("a bug in the transport")

    async def fine(stream: RaftStream) -> None:
        await stream.write(await stream.read(), 5)
        await stream.close()

    async with adapter_pair() as (near, far, _, two):
        far.serve(broken)
        stream = await near.open_stream(id_of(two), 5)
        await stream.write(b"?", 5)
        with contextlib.suppress(StreamBroken):
            assert await stream.read() == b""  # a plain host reports a reset like this
        far.serve(fine)
        stream = await near.open_stream(id_of(two), 5)
        await stream.write(b"echo", 5)

        assert await stream.read() == b"echo"
        assert await stream.read() == b""


@pytest.mark.slow
async def test_handler_that_is_removed_during_a_negotiation_does_not_end_the_host(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    write, removals = MultiselectCommunicator.write, []

    async def remove_when_accepted(self: MultiselectCommunicator, text: str) -> None:
        await write(self, text)
        if text == RAFT_PROTOCOL:
            removals.append(text)
            far.stop_serving()

    async with adapter_pair() as (near, far, _, two):
        far.serve(RaftStream.close)
        monkeypatch.setattr(MultiselectCommunicator, "write", remove_when_accepted)
        with contextlib.suppress(StreamBroken, PeerUnreachable):
            await (await near.open_stream(id_of(two), 5)).read()
        far.serve(RaftStream.close, "/other")

        assert 1 == len(removals)
        assert b"" == await (await near.open_stream(id_of(two), 5, "/other")).read()


@pytest.mark.slow
async def test_protocols_of_a_peer_are_forgotten_when_it_disconnects() -> None:
    """Another program may start with the same peer ID, for example when a Go peer is replaced."""
    async with adapter_pair() as (near, far, one, two):
        far.serve(RaftStream.reset)
        await near.connect(id_of(two), 5)
        with trio.fail_after(5):
            while RAFT_PROTOCOL not in near.protocols(id_of(two)):
                await trio.lowlevel.checkpoint()

            await two.disconnect(one.get_id())

            while near.is_connected(id_of(two)):
                await trio.lowlevel.checkpoint()
        await trio.testing.wait_all_tasks_blocked(0.01)
        assert not near.protocols(id_of(two))


@pytest.mark.slow
async def test_peer_can_be_dialled_again_after_a_failure() -> None:
    """Upstream fault 3, with the host's own dialler."""
    address = refusing()
    key_pair = create_new_key_pair()
    two = new_host(key_pair=key_pair)
    async with stock_host() as one:
        know(one, id_of(two), address)
        adapter = HostAdapter(one)
        with pytest.raises(PeerUnreachable):
            await adapter.connect(id_of(two), 5)
        async with two.run(listen_addrs=[address]):
            await adapter.connect(id_of(two), 5)

            assert adapter.is_connected(id_of(two))
            await one.disconnect(two.get_id())


async def test_dial_to_an_unresponsive_address_times_out(silent: Multiaddr) -> None:
    """Upstream fault 4, with the host's own dialler."""
    async with stock_host() as one:
        know(one, NOBODY, silent)
        with trio.fail_after(3), pytest.raises(PeerUnreachable, match=r"after 0\.3 s"):
            await HostAdapter(one).connect(NOBODY, 0.3)


async def test_a_peer_without_addresses_is_unreachable() -> None:
    async with stock_host() as one:
        with pytest.raises(PeerUnreachable, match="no addresses known"):
            await HostAdapter(one).connect(NOBODY, 1)


async def test_invalid_peer_id_is_unreachable() -> None:
    async with stock_host() as one:
        adapter = HostAdapter(one)
        with pytest.raises(PeerUnreachable, match="is not a peer ID"):
            await adapter.connect(ServerID("node-1"), 1)

        assert not adapter.is_connected(ServerID("node-1"))


async def test_custom_dial_is_not_called_for_an_invalid_peer_id() -> None:
    """Any member can add such an ID, and then every server tries to connect to it."""

    async def dial(peer: ServerID, timeout_s: float) -> None:
        raise ValueError(peer)

    async with stock_host() as one:
        with pytest.raises(PeerUnreachable, match="is not a peer ID"):
            await HostAdapter(one, dial).connect(ServerID("node-1"), 1)


@pytest.mark.slow
async def test_a_stream_after_the_connection_died_is_opened_on_a_new_one() -> None:
    """Upstream fault 16: the host lists the dead connection for another 100 ms."""

    async def fine(stream: RaftStream) -> None:
        await stream.write(await stream.read(), 5)
        await stream.close()

    async with adapter_pair() as (near, far, one, two):
        far.serve(fine)
        await near.connect(id_of(two), 5)
        [connection] = one.get_network().get_connections(two.get_id())
        await connection.muxed_conn.close()
        stream = await near.open_stream(id_of(two), 5)
        await stream.write(b"echo", 5)

        assert await stream.read() == b"echo"


@pytest.mark.slow
async def test_stopped_host_adapter_accepts_no_streams() -> None:
    async def fine(stream: RaftStream) -> None:
        await stream.close()

    async with adapter_pair() as (near, far, _, two):
        far.serve(fine)
        far.stop_serving()
        with pytest.raises(PeerUnreachable, match="no Raft stream"):
            await near.open_stream(id_of(two), 5)
