"""Calls to slow, silent, faulty and unreachable peers, from our host and from a plain py-libp2p host."""

import itertools
from dataclasses import replace

import pytest
import trio
from libp2p.abc import INetStream
from libp2p.peer.id import ID

from keys.cluster_secret import ClusterSecret
from keys.identity import Identity
from raft_over_libp2p import limits
from raft_over_libp2p.core.events import (
    CallFailed,
    PeerConnected,
    RequestReceived,
    ResponseReceived,
)
from raft_over_libp2p.core.messages import ReadIndexRequest, RequestVoteResponse
from raft_over_libp2p.host.host import open_swarm
from raft_over_libp2p.host.yamux import YamuxConnection
from raft_over_libp2p.transport import outbound
from raft_over_libp2p.transport.libp2p_transport import Libp2pTransport
from raft_over_libp2p.types import CallID, ServerID, Term
from raft_over_libp2p.wire.responses import encode_response
from tests.support.raft.servers import LOOPBACK, pair, server
from tests.support.raft.stock_peers import against, id_of, stock_host
from tests.support.raft.transport_contract import (
    PATIENT,
    SHORT,
    accepted,
    append,
    heartbeat,
    serving,
    vote,
)


async def test_invalid_response_fails_the_call() -> None:
    async def talk_nonsense(stream: INetStream) -> None:
        await stream.read(1)
        await stream.write(b"\xc1\xc1\xc1")
        await stream.read(1)

    async with against(talk_nonsense, PATIENT) as (a, called):
        a.call(1, id_of(called), vote(a))
        failed = await a.inbox.outcome()

        assert isinstance(failed, CallFailed)
        assert "the response of the peer is invalid" in failed.reason


async def test_invalid_response_after_a_valid_one_fails_the_next_call_at_once() -> None:
    valid = RequestVoteResponse(term=Term(3), granted=True)

    async def respond(stream: INetStream) -> None:
        await stream.read(1)
        await stream.write(encode_response(valid, ServerID("peer")) + b"\xc1")
        await stream.read()

    async with against(respond, PATIENT) as (a, called):
        a.call(1, id_of(called), vote(a))
        a.call(2, id_of(called), vote(a))

        assert ResponseReceived(CallID(1), valid) == await a.inbox.outcome()
        failed = await a.inbox.outcome()
        assert isinstance(failed, CallFailed)
        assert "the response of the peer is invalid" in failed.reason


async def test_stream_closed_without_a_response_fails_the_call() -> None:
    """Go peers without pre-vote do this when they receive one."""

    async def hang_up(stream: INetStream) -> None:
        await stream.read(1)
        await stream.close()

    async with against(hang_up, PATIENT) as (a, called):
        a.call(1, id_of(called), vote(a))
        failed = await a.inbox.outcome()

        why = "the peer closed the stream without a response"
        assert CallFailed(CallID(1), why, is_hung_up=True) == failed


async def test_stream_closed_within_a_response_is_not_a_hang_up() -> None:
    async def break_off(stream: INetStream) -> None:
        await stream.read(1)
        await stream.write(b"\xa0")
        await stream.close()

    async with against(break_off, PATIENT) as (a, called):
        a.call(1, id_of(called), vote(a))
        failed = await a.inbox.outcome()

        assert isinstance(failed, CallFailed)
        assert not failed.is_hung_up


async def test_call_to_a_peer_without_raft_fails_with_the_reason() -> None:
    async with against(None, PATIENT) as (a, called):
        a.call(1, id_of(called), vote(a))
        failed = await a.inbox.outcome()

        assert isinstance(failed, CallFailed)
        assert "no Raft stream" in failed.reason


async def test_a_read_index_request_to_a_go_peer_fails_as_unsupported() -> None:
    async with against(say_nothing, PATIENT) as (a, called):
        a.call(1, id_of(called), ReadIndexRequest(term=Term(1)))
        failed = await a.inbox.outcome()

        assert isinstance(failed, CallFailed)
        assert failed.is_unsupported


async def say_nothing(stream: INetStream) -> None:
    await trio.sleep_forever()


@pytest.mark.slow
async def test_a_frozen_peer_is_disconnected() -> None:
    """Upstream fault 8: py-libp2p keeps the connection to a frozen peer forever."""
    timing = replace(SHORT, silence_s=0.3)
    async with against(say_nothing, timing) as (a, called):
        a.transport.set_members([a.id, id_of(called)])
        await a.inbox.next(PeerConnected)
        [connection] = called.host.get_network().get_connections(ID.from_base58(a.id))
        frozen = connection.muxed_conn
        assert isinstance(frozen, YamuxConnection)
        frozen.queue = lambda *_: None  # type: ignore[method-assign]
        a.call(1, id_of(called), vote(a))

        assert isinstance(await a.inbox.outcome(), CallFailed)
        # The peer still accepts connections, so the transport connects again and reports it.
        assert await a.inbox.next(PeerConnected) == PeerConnected(id_of(called))


@pytest.mark.slow
async def test_a_call_to_a_peer_known_to_speak_raft_waits_for_no_negotiation() -> None:
    arrived = trio.Event()

    async def take(stream: INetStream) -> None:
        request = b""
        while len(request) < len(b"\x00\x89"):
            request += await stream.read(4096)
        if request.startswith(b"\x00\x89"):
            arrived.set()

    async with against(take, PATIENT) as (a, called):
        a.transport.set_members([a.id, id_of(called)])
        await a.inbox.next(PeerConnected)
        await trio.testing.wait_all_tasks_blocked(0.2)  # identify
        [connection] = called.host.get_network().get_connections(ID.from_base58(a.id))
        mute = connection.muxed_conn
        assert isinstance(mute, YamuxConnection)
        mute.sends.put = lambda *_: None  # type: ignore[method-assign]
        a.call(1, id_of(called), append(a))
        with trio.fail_after(3):
            await arrived.wait()


@pytest.mark.slow
async def test_a_peer_that_refuses_a_stream_it_was_known_to_serve_fails_the_call() -> None:
    async with pair(PATIENT) as (a, b):
        a.transport.set_members([a.id, b.id])
        a.call(1, b, vote(a))
        b.reply((await b.inbox.next(RequestReceived)).call, accepted())
        await a.inbox.outcome()
        await trio.testing.wait_all_tasks_blocked(0.1)
        b.scope.cancel()
        # The first calls fail on the old stream, and one on a new stream that the peer refuses. The
        # next one negotiates before it sends. How many fail first depends on the network.
        with trio.fail_after(15):
            for number in itertools.count(2):
                a.call(number, b, append(a))
                failure = await a.inbox.outcome()
                assert isinstance(failure, CallFailed)
                if "no Raft stream" in failure.reason:
                    break


@pytest.mark.slow
async def test_peer_that_responds_to_pings_stays_connected() -> None:
    """For example, the muxer of a peer responds while the disk of that peer stalls."""
    timing = replace(SHORT, silence_s=0.1)
    async with against(say_nothing, timing) as (a, called):
        a.transport.set_members([a.id, id_of(called)])
        await a.inbox.next(PeerConnected)
        connections = called.host.get_network().get_connections(ID.from_base58(a.id))
        for number in range(4):
            a.call(number, id_of(called), vote(a))
            assert isinstance(await a.inbox.outcome(), CallFailed)

        assert called.host.get_network().get_connections(ID.from_base58(a.id)) == connections
        assert [e for e in a.inbox.rest() if isinstance(e, PeerConnected)] == []


async def test_peer_that_does_not_read_delays_no_heartbeats() -> None:
    """Mixed-cluster rule 17: the append stream is blocked, and the heartbeat has its own stream."""
    jammed = trio.Event()

    async def serve(stream: INetStream) -> None:
        if len(await stream.read(4096)) > 1000:
            jammed.set()
            await trio.sleep_forever()
        await stream.write(encode_response(accepted(), ServerID("x")))
        await stream.read(1)

    async with against(serve, PATIENT) as (a, called):
        a.call(1, id_of(called), append(a, size=limits.MAX_ENTRY_DATA_BYTES))
        await jammed.wait()
        with trio.fail_after(3):
            a.call(2, id_of(called), heartbeat(a))

            assert (await a.inbox.outcome()).call == 2


async def test_a_full_queue_fails_calls_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(outbound, "MAX_WRITER_QUEUE_BYTES", 1000)
    async with pair(PATIENT) as (a, b):
        a.call(1, b, append(a, size=500))
        a.call(2, b, append(a, size=600))

        failed = a.inbox.rest()
        assert [CallID(2)] == [event.call for event in failed if isinstance(event, CallFailed)]
        assert (await b.inbox.next(RequestReceived)).request == append(a, size=500)


async def test_an_unreachable_member_is_shown_with_the_reason() -> None:
    async with open_swarm(Identity.generate(), None, [LOOPBACK]) as swarm:
        gone = Identity.generate()
        async with open_swarm(gone, None, [LOOPBACK]) as other:
            swarm.book.set(other.host.get_id(), other.listen_addrs)
        async with server(swarm, SHORT) as a:
            peer = ServerID(str(gone.peer_id))
            a.transport.set_members([a.id, peer])
            with trio.fail_after(5):
                while "refused" not in a.transport.links()[peer].last_error:
                    await trio.lowlevel.checkpoint()

            assert not a.transport.links()[peer].is_connected


async def test_a_member_with_another_secret_is_shown_with_the_reason() -> None:
    async with (
        open_swarm(Identity.generate(), ClusterSecret.generate(), [LOOPBACK]) as one,
        open_swarm(Identity.generate(), ClusterSecret.generate(), [LOOPBACK]) as two,
    ):
        one.book.set(two.host.get_id(), two.listen_addrs)
        async with server(one, SHORT) as a:
            a.call(1, id_of(two), vote(a))
            failed = await a.inbox.outcome()

            assert isinstance(failed, CallFailed)
            assert "same cluster secret" in failed.reason


@pytest.mark.slow
async def test_a_member_that_comes_back_is_connected_to_again() -> None:
    identity = Identity.generate()
    async with open_swarm(Identity.generate(), None, [LOOPBACK]) as one:
        async with open_swarm(identity, None, [LOOPBACK]) as two:
            address = two.listen_addrs
            one.book.set(two.host.get_id(), address)
            async with server(one, SHORT) as a:
                a.transport.set_members([a.id, id_of(two)])
                await a.inbox.next(PeerConnected)
        async with server(one, SHORT) as a:
            a.transport.set_members([a.id, id_of(two)])
            async with open_swarm(identity, None, address) as again, server(again, SHORT) as b:
                await a.inbox.next(PeerConnected)
                a.call(1, b, vote(a))

                assert await b.inbox.next(RequestReceived)


@pytest.mark.slow
async def test_transport_works_on_a_plain_py_libp2p_host() -> None:
    """The transport takes the addresses of peers from the host's peerstore."""
    async with stock_host() as one, stock_host() as two:
        one.get_peerstore().add_addrs(two.get_id(), two.get_addrs(), 3600)
        transports = Libp2pTransport(one, PATIENT), Libp2pTransport(two, PATIENT)
        async with (
            serving(transports[0].server_id, transports[0]) as a,
            serving(transports[1].server_id, transports[1]) as b,
        ):
            a.call(1, b, append(a))
            received = await b.inbox.next(RequestReceived)
            b.reply(received.call, accepted())

            assert await a.inbox.outcome() == ResponseReceived(CallID(1), accepted())
